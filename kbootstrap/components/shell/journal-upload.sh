#!/bin/sh
# Written by kbootstrap: sends the journal to the cluster; the first time from its last $batch_entries entries on.
# The cursor advances only once the cluster has the entries.
set -eu
. "$0.env"
batch=$(mktemp) next=$(mktemp)
while :; do
  cursor=$(sed -n 's/^LAST_CURSOR=//p' "$state" 2>/dev/null || :)
  printf %s "$cursor" >"$next"
  timeout "$seconds" journalctl --quiet --output=export --lines="$batch_entries" --cursor-file="$next" >"$batch"
  # The token goes through a pipe: any user can read a process's arguments.
  if [ -s "$batch" ] && printf '%s: Bearer %s\n' "$header" "$SENDER_TOKEN" |
    curl --disable --silent --show-error --fail --noproxy '*' --max-time "$seconds" --output /dev/null \
      --cert "$certificate" --key "$key" --cacert "$ca" --header @- \
      --header 'Content-Type: application/vnd.fdo.journal' --data-binary "@$batch" "$url"; then
    echo "LAST_CURSOR=$(cat "$next")" >"$state.new"
    mv "$state.new" "$state"
    [ "$(grep -ac '^__CURSOR=' "$batch")" -lt "$batch_entries" ] || continue
  fi
  sleep "$pause"
done
