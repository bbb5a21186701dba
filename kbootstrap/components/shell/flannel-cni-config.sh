#!/bin/sh
# Written by kbootstrap. Run when flanneld knows this node's subnet: tells the container runtime.
set -eu
umask 077
. "$0.env"
. "$subnet_file"
# FLANNEL_SUBNET holds the subnet's first address, host-local wants its network address.
address=${FLANNEL_SUBNET%/*}
subnet=${address%.*}.$((${address##*.} - 1))/${FLANNEL_SUBNET#*/}
ranges='[{"subnet": "'$subnet'"}]' routes='{"dst": "'$FLANNEL_NETWORK'"}'
if [ "$dual_stack" = True ]; then
  address=${FLANNEL_IPV6_SUBNET%/*}
  ranges=$ranges', [{"subnet": "'${address%1}0/${FLANNEL_IPV6_SUBNET#*/}'"}]'
  routes=$routes', {"dst": "'$FLANNEL_IPV6_NETWORK'"}'
fi
# flanneld sets an interface's MTU only when it creates it. Over IPv6, the kernel may allow only 20 bytes less.
for link in $vxlan_links; do
  ip link set "$link" mtu "$FLANNEL_MTU" 2>/dev/null || ip link set "$link" mtu "$((FLANNEL_MTU - 20))" || true
done
# Under a suffix that is not read.
temporary="$directory"/."$name".kbootstrap
cat >"$temporary" <<CONFLIST
{
  "cniVersion": "1.0.0",
  "name": "$network",
  "plugins": [
    {
      "type": "bridge",
      "bridge": "cni0",
      "mtu": ${mtu:-$FLANNEL_MTU},
      "isDefaultGateway": true,
      "forceAddress": true,
      "hairpinMode": true,
      "ipMasq": false,
      "ipam": {
        "type": "host-local",
        "ranges": [$ranges],
        "routes": [$routes]
      }
    },
    {"type": "portmap", "capabilities": {"portMappings": true}}
  ]
}
CONFLIST
mv -fT "$temporary" "$directory"/"$name"
# containerd looks again when a file of the directory is written or removed, not when one has come.
echo >"$temporary"
rm -f "$temporary"
