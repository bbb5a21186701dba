# The functions that delete directories on a host, or move them aside. They follow `mounts_in`.
require_unmounted() (
  mounted=$(mounts_in "$@") || exit 1
  [ -n "$mounted" ] || exit 0
  printf 'error: unmount this first, since its files are not for kbootstrap to remove:\n%s\n' "$mounted" >&2
  exit 1
)

delete_paths() {
  require_unmounted "$@" && rm -rf --one-file-system "$@"
}

# Usage: keep_paths DIRECTORY PATH... At any moment, each path is complete at its old place or at its new one.
keep_paths() (
  kept=$1
  shift
  require_unmounted "$@" || exit 1
  umask 077
  for path in "$@"; do
    [ -e "$path" ] || [ -L "$path" ] || continue
    mkdir -p "$kept"
    parent=${path%/*} name=${path##*/}
    if [ "$(df --output=target "$parent/" | tail -n 1)" = "$(df --output=target "$kept" | tail -n 1)" ]; then
      mv -T --backup=numbered "$path" "$kept/$name"
      sync "$kept"
    else
      # mv would delete the original before the copy is on its disk, and could leave half of it under its name.
      delete_paths "$kept/.$name.kbootstrap" "$parent/.$name.kbootstrap"
      cp -aT "$path" "$kept/.$name.kbootstrap" || { delete_paths "$kept/.$name.kbootstrap"; exit 1; }
      sync -f "$kept"
      mv -T --backup=numbered "$kept/.$name.kbootstrap" "$kept/$name"
      sync "$kept"
      mv -T "$path" "$parent/.$name.kbootstrap"
      delete_paths "$parent/.$name.kbootstrap"
    fi
  done
)
