#!/bin/bash
# Written by kbootstrap: what Syncthing finds when it starts, whether this host has all images that others have, and
# whether there is room for more.
set -eu
. "$0.env"
read -ra PEERS <<<"$peers" # the other hosts

prepare() { # as root, before Syncthing starts
  install --owner="$user" --mode=0600 "$config"/config.xml "$config"/cert.pem "$config"/key.pem "$runtime"/
  # Uploads that are under way are this host's alone.
  printf '_uploads\n' >"$images"/.stignore
  [ ! -d "$images"/.stfolder ] || return 0
  # On a new disk, what Syncthing knew of the old one would have it delete all images everywhere.
  rm -rf "$known"
  install --directory --owner="$user" --mode=0700 "$known"
  install --directory --owner="$user" "$images"/.stfolder
}

ask() { # PATH, of Syncthing's own API
  sed -n 's|.*<apikey>\(.*\)</apikey>.*|X-API-Key: \1|p' "$runtime"/config.xml |
    curl --disable --silent --noproxy '*' --fail --max-time 5 --header @- --unix-socket "$runtime"/api "http://syncthing/rest/$1"
}

in-step() { # HOSTS: whether so many others are connected, and nobody lacks anything
  [ "$(ask system/connections | grep -c '"connected": true')" -ge "$1" ] &&
    ask 'db/completion?folder=images' | grep -q '"completion": 100' &&
    ask 'db/status?folder=images' | grep -q '"needTotalItems": 0'
}

errors() { # why Syncthing could not replicate files to this host
  ask 'folder/errors?folder=images' | sed -n 's/^ *"error": "\(.*\)",\{0,1\}$/\1/p'
}

connected() { # HOST...: fails, and names them, if Syncthing has no connection to some of these hosts
  local connections name id missing=
  connections=$(ask system/connections) || { echo "Syncthing does not respond on this host" && return 1; }
  for name in "$@"; do
    id=$(sed -n "s|.*<device id=\"\([^\"]*\)\" name=\"$name\".*|\1|p" "$config"/config.xml)
    tr -d ' \n' <<<"$connections" | grep -q "\"$id\":{[^{}]*\"connected\":true" || missing+=" $name"
  done
  [ -z "$missing" ] || { echo "the registry's images are not replicated to:$missing" && return 1; }
}

there() { # HOST: whether its Syncthing takes connections
  timeout 1 bash -c ">/dev/tcp/$1/$port" 2>/dev/null
}

catch-up() { # before clients come: a host that was away does not have what was pushed meanwhile
  local peer others
  while ((SECONDS < catch_up_seconds)); do
    others=0
    for peer in "${PEERS[@]}"; do
      ! there "$peer" || others=$((others + 1))
    done
    ((others > 0)) && ! in-step "$others" || return 0
    sleep 1
  done
  echo "this host may lack images that others have: they did not come within $SECONDS s" >&2
}

watch-room() { # for ever: etcd and the kubelet need the disk, too
  local space available size block unit
  while :; do
    # As the kubelet and Syncthing count: the percentage of df leaves out the reserved blocks.
    space=$(stat --file-system --format='%a %b %S' "$images")
    read -r available size block <<<"$space"
    if [ "$reserve_unit" = % ]; then unit=$((size * block / 100)); else unit=1000000000; fi
    if ((available * block < reserve * unit)); then touch "$full"; else rm -f "$full"; fi
    sleep "$look"
  done
}

case ${1:-} in
  prepare | catch-up | watch-room) "$1" ;;
  in-step) in-step "${#PEERS[@]}" || { errors | tail -n 1 && exit 1; } ;;
  connected) "$@" ;;
  *) echo "prepare, catch-up, watch-room, connected HOST... or in-step" >&2 && exit 64 ;;
esac
