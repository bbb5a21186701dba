#!/bin/sh
# Written by kbootstrap: isolates this node's pods from everything outside of the cluster. The kubelet does not start
# unless this succeeds. `kbootstrap up --lift-isolation` removes it.
set -eu
. "$0.env"

# nft resolves a cgroup's path when it loads a rule, and the kubelet would create this one only later.
systemctl start kubepods.slice
pods=kubepods.slice
[ -e /sys/fs/cgroup/cgroup.controllers ] || pods=unified/$pods

{
  echo "define pods = \"$pods\""
  cat "$rules"
  [ -z "$endpoint" ] || getent ahostsv4 "$endpoint" | while read -r address _; do
    echo "add element inet $table endpoint { $address }"
  done
} | nft --file -

# MetalLB writes ARP to a packet socket, which only the egress hook sees. The kernel's own ARP has no socket.
devices=$(ip -o -4 address show scope global | awk '!seen[$2]++ { printf "%s\"%s\"", comma, $2; comma = ", " }')
nft --file - <<RULES || [ -z "$announces" ] || {
table netdev $table
delete table netdev $table
table netdev $table {
  chain announcements {
    type filter hook egress devices = { $devices } priority filter
    meta skuid >= 0 arp saddr ip != { 0.0.0.0, $own_addresses } counter drop
  }
}
RULES
  echo "MetalLB would announce the original cluster's addresses: blocking that needs Linux 5.16 or later" >&2
  exit 1
}

cat "$0" "$0.env" "$rules" >"$stamp"
