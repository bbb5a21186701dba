#!/bin/sh
# Written by kbootstrap: sends the journal to the cluster; the first time from its last 1,000 entries on.
set -eu
. "$0.env"
if [ ! -e "$state" ]; then
  cursor=$(journalctl --quiet --lines=1000 --output=export | sed -n '/^__CURSOR=/{ s///p; q; }')
  set -- --after-cursor="$cursor"
fi
exec /lib/systemd/systemd-journal-upload --save-state="$state" --url="$url" \
  --cert="$certificate" --key="$key" --trust="$ca" "$@"
