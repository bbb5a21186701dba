deadline=$(($(date +%s) + caught_up_seconds))
until listed=$(own_member) && [ "${listed#* }" = "started false" ]; do
  if [ "$(date +%s)" -ge "$deadline" ]; then
    journalctl --no-pager --output=cat --lines=20 --unit="$unit" >&2 || :
    fail "the etcd member has not caught up with the others; they list it as: ${listed#* }"
  fi
  sleep 0.5
  [ "${listed#* }" != "started true" ] ||
    "$commands"/etcdctl --command-timeout=5s member promote "${listed%% *}" >/dev/null 2>&1 || :
done
