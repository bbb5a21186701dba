# Prepare the member for another minor release of etcd.
etcdctl="$commands/etcdctl --command-timeout=10s"
if [ "$(eval "$later")" = "$series" ]; then
  # Upgrade: cancel an unfinished downgrade, if there is one.
  $etcdctl downgrade cancel >/dev/null 2>&1 || :
else
  # Downgrade: etcd cannot read data of a later release, so all members first migrate theirs to the earlier format.
  output=
  until status=$($etcdctl endpoint status --write-out=json) && [ "${status#*\"storageVersion\":\""$series".}" != "$status" ]; do
    [ "$tries" -gt 0 ] || { echo "etcd does not rewrite its data for $series: $output" >&2; exit 1; }
    tries=$((tries - 1))
    output=$($etcdctl downgrade enable "$series" 2>&1) || :
    sleep 1
  done
fi
