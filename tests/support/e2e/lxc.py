"""Commands that give a host the kernel restrictions of an LXC container."""

LXC = """\
set -e
mount --bind -o nodev /dev/kmsg /dev/kmsg
zero=$(mktemp); echo 0 >"$zero"; mount --bind -o ro "$zero" /proc/sys/vm/overcommit_memory; rm "$zero"
"""
"""Imitates an LXC container in the current mount namespace."""
UNDO_LXC = "umount --lazy /dev/kmsg /proc/sys/vm/overcommit_memory"
