#!/bin/sh
# Written by kbootstrap: refuses to start a member that has lost its data.
# With its old identity and an empty log it could help to elect a leader that lacks acknowledged writes.
. "$0.env"
if [ -e "$marker" ] && [ ! -d "$data"/member ]; then
  echo "this host was an etcd member, and $data has no data any more: where the inventory is," \
    "\`kbootstrap node replace $name\` takes the lost member out and this host in again" >&2
  exit 1
fi
