if [ ! -d "$data"/member ]; then
  deadline=$(($(date +%s) + admitted_seconds)) output=
  until listed=$(own_member) && [ "${listed#* unstarted }" != "$listed" ]; do
    [ "$(date +%s)" -lt "$deadline" ] || fail "the other etcd members did not admit this member: $output"
    output=$("$commands"/etcdctl --command-timeout=10s member add "$name" --learner --peer-urls="$url" 2>&1) ||
      sleep 1
  done
  # etcd starts only with the exact member list of the others, in which an unstarted member has no name.
  members=$("$commands"/etcdctl --command-timeout=10s member list |
    awk -F', ' -v own="$name" '{ printf "%s%s=%s", comma, $3 == "" ? own : $3, $4; comma = "," }')
  umask 022
  printf 'ETCD_INITIAL_CLUSTER=%s\nETCD_INITIAL_CLUSTER_STATE=existing\n' "$members" >"$initial".new
  mv -fT "$initial".new "$initial"
  rm -f "$marker"
fi
