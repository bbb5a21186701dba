#!/bin/bash
# Written by kbootstrap: keeps a daemon's data directory on another disk, with a bind mount from DISK/NAME.
# Usage: data-disk check|mount|release NAME, or data-disk movable|move NAME DISK. An empty DISK is the default location.
set -euo pipefail
. "$0.env"
eval "$deletion" # defines delete_paths
export PATH=$search_path LC_ALL=C

readonly NAME=$2 WANTED=${3:-} STAGE="$stage"
directory=directory_$NAME
read -r DATA DAEMON UNIT <<<"${!directory:-}"
[ -n "$UNIT" ] || exit 255
# Each of these files holds a disk. A move renames COPYING to COPIED, and that to RECORD. Before the first rename the
# old data is valid, and afterwards the copy.
readonly RECORD="$records"/$NAME
readonly COPYING=$RECORD.copying COPIED=$RECORD.copied

fail() {
  echo "error: $*" >&2
  exit 255 # as ExecCondition, any lower code would keep systemd from retrying
}

disk_in() { [ ! -e "$1" ] || cat "$1"; }
directory_on() { if [ -n "$1" ]; then echo "$1/$NAME"; else echo "$DATA"; fi; }
is_bound_to() { [ -n "$1" ] && [ "$DATA" -ef "$1/$NAME" ]; }
lock() { exec 9>>"$locks"/kbootstrap-disk-"$NAME".lock && flock 9; }

require_mounted() {
  [ -z "$1" ] || { mountpoint -q "$1" && [ -d "$1/$NAME" ]; } || fail "the disk with $1/$NAME $not_mounted"
}

mounts_below() {
  findmnt --raw --noheadings --output TARGET | awk -v top="$(realpath -m "$DATA")/" 'index($0, top) == 1' | sort -r
}

check() {
  local disk
  [ ! -e "$COPIED" ] || fail "$DATA $not_mounted: $UNIT has to finish moving it"
  disk=$(disk_in "$RECORD")
  [ -z "$disk" ] || is_bound_to "$disk" || fail "$DATA $not_mounted from the disk $disk"
}

# Replaces the old data with the complete copy. Can be interrupted anywhere and run again.
finish_move() {
  local old new target
  old=$(disk_in "$RECORD")
  new=$(disk_in "$COPIED")
  target=$(directory_on "$new")
  require_mounted "$new"
  ! is_bound_to "$new" || fail "$DATA was mounted from $new in the middle of a move: unmount it"
  ! is_bound_to "$old" || umount --lazy "$DATA"
  if [ -d "$target/$STAGE" ]; then
    chown --reference="$target/$STAGE" "$target"
    chmod --reference="$target/$STAGE" "$target"
    find "$target/$STAGE" -mindepth 1 -maxdepth 1 -exec mv --target-directory="$target" {} +
    rmdir "$target/$STAGE"
  fi
  sync --file-system "$target"
  if [ -n "$old" ]; then delete_paths "$old/$NAME"; else delete_paths "$DATA"/* "$DATA"/.[!.]*; fi
  mv -T "$COPIED" "$RECORD"
  sync "${RECORD%/*}"
}

bind() {
  local disk
  [ ! -e "$COPIED" ] || finish_move
  disk=$(disk_in "$RECORD")
  if [ -z "$disk" ] || is_bound_to "$disk"; then return; fi
  require_mounted "$disk"
  mkdir -p "$DATA"
  mount --bind "$disk/$NAME" "$DATA"
  # A peer group of its own. Otherwise each volume would also be mounted below the disk, and seem to be still in use.
  mount --make-private "$DATA"
  mount --make-shared "$DATA"
}

# Fails for what would stop a move later, while the daemon still runs.
movable() {
  local others needed free old
  [ -d "$DATA" ] || return 0
  others=$(mounts_below | grep -vE '/(pods|plugins)/[^/]+/' || true)
  [ -z "$others" ] || fail "only one file system can be moved, but these are mounted below $DATA: $others"
  old=$(disk_in "$RECORD")
  [ -z "$old" ] || require_unmounted "$old/$NAME"
  # du fails when a file vanishes.
  needed=$({ du --summarize --one-file-system --block-size=1M "$DATA/" 2>/dev/null || true; } | cut -f1)
  needed=$((needed + spare_mib))
  discard_copy
  if [ -n "$WANTED" ]; then
    free=$(df --block-size=1M --output=avail "$WANTED" | tail -n 1)
  else
    free=$(unbound df --block-size=1M --output=avail "$DATA" | tail -n 1)
  fi
  [ "$free" -ge "$needed" ] || fail "$(directory_on "$WANTED") needs $needed MiB, and $((free)) MiB are free there"
}

# Runs a command that sees the directory under the bind mount, if there is one. Other processes keep the mount.
unbound() {
  if is_bound_to "$(disk_in "$RECORD")"; then
    # shellcheck disable=SC2016
    unshare --mount --propagation private -- sh -ec 'umount --lazy "$0"; exec "$@"' "$DATA" "$@"
  else
    "$@"
  fi
}

discard_copy() {
  local disk
  [ -e "$COPYING" ] || return 0
  disk=$(disk_in "$COPYING")
  unbound rm -rf --one-file-system "$(directory_on "$disk")/$STAGE"
  [ -z "$disk" ] || rmdir "$disk/$NAME" 2>/dev/null || true
  rm "$COPYING"
}

copy() {
  local source target found path
  source=$(directory_on "$(disk_in "$RECORD")")
  target=$(directory_on "$WANTED")
  ! systemctl is-active --quiet "$DAEMON" || fail "$DAEMON is running, so $DATA cannot be copied"
  [ -z "$WANTED" ] || mountpoint -q "$WANTED" || fail "the disk $WANTED $not_mounted"
  discard_copy
  mkdir -p "${RECORD%/*}" "$DATA" "$target"
  ! is_bound_to "$WANTED" || fail "$DATA and $target are the same directory"
  found=$(unbound find -H "$target" -mindepth 1 -maxdepth 1 ! -name lost+found)
  [ -z "$found" ] || fail "$target is not empty: $found"
  # The volumes of stopped pods. As after a reboot, the kubelet mounts them again.
  mounts_below | while read -r path; do umount "$(printf '%b' "$path")"; done
  echo "$WANTED" >"$COPYING"
  trap discard_copy EXIT
  unbound cp --archive --no-target-directory "$source/." "$target/$STAGE"
  unbound sync --file-system "$target"
  [ "$NAME" != etcd ] || unbound diff --recursive --brief --no-dereference "$source/." "$target/$STAGE" >&2
  sync "$COPYING"
  mv -T "$COPYING" "$COPIED"
  sync "${RECORD%/*}"
}

move() {
  bind
  [ "$(disk_in "$RECORD")" != "$WANTED" ] || return 0
  copy
  flock --unlock 9
  # Under systemd, so that the rest outlives this session.
  systemctl restart "$UNIT" || fail "$(journalctl --no-pager --output=cat --lines=10 --unit="$UNIT")"
}

# Unmounts the directory, and removes it if it is empty. Prints where data may be left.
release() {
  local disk
  discard_copy
  for disk in "$(disk_in "$RECORD")" "$(disk_in "$COPIED")"; do
    [ -n "$disk" ] || continue
    ! is_bound_to "$disk" || umount --lazy "$DATA"
    rmdir "$DATA" 2>/dev/null || true
    rmdir "$disk/$NAME" 2>/dev/null || echo "$disk/$NAME"
  done
  rm -f "$RECORD" "$COPIED"
}

case $1 in
  check) check ;;
  mount) lock; bind ;;
  movable | move | release) lock; "$1" ;;
  *) exit 255 ;;
esac
