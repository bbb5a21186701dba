# Remove a member that has lost its data, so that it can be added again. It queries the other members from this host.
if [ ! -d "$data"/member ]; then
  listed=$(own_member) || fail "the other members do not respond"
  case "${listed#* }" in "" | "unstarted true") ;; *)
    "$commands"/etcdctl --command-timeout=10s member remove "${listed%% *}" || fail "the lost member cannot be removed" ;;
  esac
fi
