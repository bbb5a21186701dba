# `patiently COMMAND...` runs a command again while `is_locked ERRORS` says that it has failed for the lock.
# It waits for up to $lock_wait seconds in all, and names the lock's holder if the error does, or else $lock_manager.
waited=0 holder=
patiently() {
  while :; do
    code=0
    { errors=$("$@" 2>&1 >&3 3>&-) || code=$?; } 3>&1
    if [ "$code" = 0 ] || ! is_locked "$errors"; then break; fi
    pid=$(printf '%s\n' "$errors" |
      sed -n 's/.*\(by process\|with pid\|locked by\) \([0-9]\+\).*/\2/p' | head -n 1)
    if [ "$waited" -ge "$lock_wait" ]; then
      errors="$errors
it did not finish within $((waited / 60)) min: inspect it with ps -fp ${pid:-PID}"
      break
    fi
    if [ "${pid:=unknown}" != "$holder" ]; then
      holder=$pid
      who=$(ps -o comm= -p "$pid" 2>/dev/null) &&
        who="$who (pid $pid, running for $(ps -o etime= -p "$pid" | tr -d ' '))"
      tell "another package manager is running: ${who:-$lock_manager}; waiting for it," \
        "$(((lock_wait - waited) / 60)) min at most"
    fi
    sleep "$lock_pause"
    waited=$((waited + lock_pause))
  done
  [ -z "$errors" ] || printf '%s\n' "$errors" >&2
  return "$code"
}
