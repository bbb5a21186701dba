#!/bin/sh
# Written by kbootstrap: an etcdutl of the member's minor version. Any version can tell a snapshot's status.
. "$0.env"
. "$layout"
process=$(etcd_process 2>/dev/null) || exec "$fallback" "$@"
own=$(beside_etcd "$process" etcdutl)
[ ! -x "$own" ] || exec "$own" "$@"
[ "$1 $2" != 'snapshot status' ] || exec "$fallback" "$@"
minor() { "$1" version | sed -n 's/^API version: //p'; }
[ "$(minor "$(beside_etcd "$process" etcdctl)")" != "$(minor "$fallback")" ] || exec "$fallback" "$@"
echo 'etcd was upgraded to another minor version: run "kbootstrap backup run" once' >&2
exit 1
