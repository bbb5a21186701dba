# Prints the mount points at or below these paths. A path that is a link is not followed, but its parents are.
# The kernel's table has bind mounts too, which `find -xdev` and `rm --one-file-system` enter on the same device.
mounts_in() (
  patterns=$(
    for path in "$@"; do [ ! -d "$path" ] || [ -L "$path" ] || realpath "$path"; done |
      sed 's/\\/\\134/g; s/ /\\040/g; s/\t/\\011/g; s|.*| & \n &/|'
  )
  [ -n "$patterns" ] || exit 0
  table=$(cat /proc/self/mounts) || exit 1
  printf '%s\n' "$table" | { grep -F -e "$patterns" || true; } | cut -d ' ' -f 2
)
