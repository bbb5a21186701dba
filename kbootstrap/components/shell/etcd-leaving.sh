if systemctl is-active --quiet "$unit"; then
  case $("$commands"/etcdctl --command-timeout=2s member list 2>/dev/null) in *", $url,"*)
    echo "this host is still an etcd member; its phase needs the guard etcd-member-removed" >&2
    exit 1 ;;
  esac
fi
[ ! -e "$unit_file" ] || systemctl disable --now --quiet "$unit"
if [ -d "$data"/member ]; then
  aside="$data"/removed-$(date -u +%Y%m%dT%H%M%SZ)
  install -d -m 700 "$aside"
  mv -T "$data"/member "$aside/member"
  sync "$aside" "$data"
fi
rm -f "$marker" "$initial"
