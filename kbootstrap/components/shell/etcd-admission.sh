if [ ! -d "$data"/member ]; then
  deadline=$(($(date +%s) + admitted_seconds)) output=
  until listed=$(own_member) && [ "${listed#* unstarted }" != "$listed" ]; do
    [ "$(date +%s)" -lt "$deadline" ] || fail "the other etcd members did not admit this member: $output"
    output=$("$commands"/etcdctl --command-timeout=10s member add "$name" --learner --peer-urls="$url" 2>&1) ||
      sleep 1
  done
  # etcd starts only with the exact member list of the others, in which an unstarted member has no name.
  # shellcheck disable=SC2031,SC2317 # each_member calls it
  print_peer() { printf '%s=%s,' "${member_name:-$name}" "$peer_urls"; }
  members=$(each_member print_peer) || fail "the other etcd members do not respond"
  umask 022
  printf 'ETCD_INITIAL_CLUSTER=%s\nETCD_INITIAL_CLUSTER_STATE=existing\n' "${members%,}" >"$initial".new
  mv -fT "$initial".new "$initial"
  rm -f "$marker"
fi
