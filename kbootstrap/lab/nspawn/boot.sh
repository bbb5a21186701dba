#!/bin/sh
# Runs one lab host: `boot.sh supervise` stays as its parent and boots it again when it asks for a reboot.
#
# Its standard input is the lab's lock, given up as soon as this process can be found by its cgroup. Environment:
#   LAB_CGROUPS   the host's cgroup in every hierarchy, separated by blanks
#   LAB_SWITCH    network namespace of the lab's bridge        LAB_BRIDGE   the bridge in it
#   LAB_HOST      the host's name, also of its port            LAB_MACHINE  its name among all labs
#   LAB_ADDRESS   its address with prefix length               LAB_MAC      its link address
#   LAB_SECOND_*  the same of a second interface, if it has an address    LAB_ROUTE   that of the default route
#   LAB_ADDRESS6  its IPv6 address with prefix length, if any
#   LAB_BASE      the root shared by all hosts                 LAB_DIR      what is the host's own
set -eu

supervise() {
    for cgroup in $LAB_CGROUPS; do echo $$ >"$cgroup/supervisor/cgroup.procs"; done
    exec </dev/null
    status=133 # what systemd-nspawn ends with when its host asks for a reboot
    while [ "$status" -eq 133 ]; do
        status=0
        unshare --mount --net --propagation private -- sh "$0" boot || status=$?
    done
    exit "$status"
}

boot() {
    # A cgroup of its own for each boot: cgroup v2 lets no process into one that systemd-nspawn has used.
    for cgroup in $LAB_CGROUPS; do
        [ ! -d "$cgroup/machine" ] || find "$cgroup/machine" -depth -type d -exec rmdir {} \;
        mkdir "$cgroup/machine"
        echo $$ >"$cgroup/machine/cgroup.procs"
    done

    ip link set lo up
    plug eth0 "$LAB_ADDRESS" "$LAB_MAC" "$LAB_HOST" "$LAB_BRIDGE"
    if [ -n "$LAB_SECOND_ADDRESS" ]; then
        plug eth1 "$LAB_SECOND_ADDRESS" "$LAB_SECOND_MAC" "$LAB_SECOND_PORT" "$LAB_SECOND_BRIDGE"
    fi
    # The default route leads nowhere (nobody answers ARP for it), but service addresses need one to be rewritten.
    ip route add default dev "$LAB_ROUTE"
    if [ -n "$LAB_ADDRESS6" ]; then
        ip address add "$LAB_ADDRESS6" dev eth0 nodad
        ip -6 route add default dev "$LAB_ROUTE"
    fi

    # Mounts are private to this namespace and end with it. The /run keeps nspawn's traces off the machine's.
    mount -t tmpfs -o mode=0755 tmpfs /run
    mount -t overlay -o "lowerdir=$LAB_BASE,upperdir=$LAB_DIR/upper,workdir=$LAB_DIR/work" overlay "$LAB_DIR/root"
    if [ -d "$LAB_DIR/var" ]; then # a file system of its own
        mount -t overlay -o "lowerdir=$LAB_BASE/var,upperdir=$LAB_DIR/var/upper,workdir=$LAB_DIR/var/work" overlay \
            "$LAB_DIR/root/var"
    fi

    modules=/lib/modules/$(uname -r)
    [ ! -d "$modules" ] || set -- --bind-ro="$modules"

    # Without SYSTEMD_SECCOMP=0 runc fails: "unable to create session key".
    export SYSTEMD_SECCOMP=0 SYSTEMD_NSPAWN_API_VFS_WRITABLE=yes
    exec systemd-nspawn --quiet --boot --directory="$LAB_DIR/root" \
        --machine="$LAB_MACHINE" --hostname="$LAB_HOST" --capability=all \
        --register=no --keep-unit --network-namespace-path=/proc/self/ns/net \
        --link-journal=no --resolv-conf=off --timezone=off --bind=/dev/kmsg \
        --bind="$LAB_DIR/containerd:/var/lib/containerd" \
        --bind="$LAB_DIR/kubelet:/var/lib/kubelet" \
        --bind="$LAB_DIR/etcd:/var/lib/etcd" "$@"
}

plug() { # INTERFACE ADDRESS MAC PORT BRIDGE
    ip -netns "$LAB_SWITCH" link del "$4" 2>/dev/null || :
    ip link add "$1" address "$3" type veth peer name "$4" netns "$LAB_SWITCH"
    ip -netns "$LAB_SWITCH" link set "$4" master "$5" up
    ip -batch - <<COMMANDS
address add $2 dev $1
link set $1 up
COMMANDS
}

action=$1
shift
"$action"
