deadline=$(($(date +%s) + seconds))
until reply=$( (eval "$probe") 2>&1); do
  if [ "$(date +%s)" -ge "$deadline" ]; then
    printf '%s\n' "$reply"
    exit 1
  fi
  sleep "$interval"
done
