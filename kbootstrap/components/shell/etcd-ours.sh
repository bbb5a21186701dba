export ETCDCTL_ENDPOINTS="$endpoints"
fail() {
  echo "$*" >&2
  exit 1
}
own_member() { # prints the ID, started or unstarted, and the learner flag of this host's member, as the others list it
  "$commands"/etcdctl --command-timeout=10s member list | awk -F', ' -v url="$url" '$4 == url { print $1, $2, $6 }'
}
