export ETCDCTL_ENDPOINTS="$endpoints"
fail() {
  echo "$*" >&2
  exit 1
}
# The member list changes while these scripts run, and the next command depends on it, so they read it on the host.
# shellcheck disable=SC2030,SC2034 # the function that it calls uses them
each_member() { # calls a function for each member, with $id, $state, $member_name, $peer_urls and $is_learner
  list=$("$commands"/etcdctl --command-timeout=10s member list) || return 1
  printf '%s\n' "$list" | while read -r line; do
    id=${line%%, *} is_learner=${line##*, } line=${line#*, }
    state=${line%%, *} line=${line#*, }
    member_name=${line%%, *} line=${line#*, }
    peer_urls=${line%%, *}
    "$1"
  done
}
# shellcheck disable=SC2031,SC2317 # each_member calls it
print_if_own() { [ "$peer_urls" != "$url" ] || echo "$id $state $is_learner"; }
own_member() { each_member print_if_own; } # this host's member, as the others list it
