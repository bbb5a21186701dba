#!/bin/sh
# Runs one lab host as a virtual machine, until it is switched off; a reboot is qemu's own affair.
#
# Its standard input is the lab's lock, given up as soon as this process can be found by its cgroup. Environment:
#   LAB_CGROUPS   the host's cgroup in every hierarchy, separated by blanks
#   LAB_SWITCH    network namespace of the lab's bridge        LAB_BRIDGE   the bridge in it
#   LAB_HOST      the host's name, also of its port            LAB_MAC      its link address
#   LAB_DIR       what is the host's own                       LAB_KERNEL, LAB_INITRD   what it boots
#   LAB_QEMU      the emulator, with options for its machine   LAB_CONSOLE  the name of its serial port
#   LAB_ACCEL, LAB_CPU_MODEL   the accelerator (tcg, kvm) and the CPU model
#   LAB_MEMORY, LAB_CPUS       how large it is (MiB)
#   LAB_KERNEL_ARGS            further arguments of the kernel
set -eu

for cgroup in $LAB_CGROUPS; do echo $$ >"$cgroup/supervisor/cgroup.procs"; done
exec </dev/null

ip -netns "$LAB_SWITCH" link del "$LAB_HOST" 2>/dev/null || :
ip -netns "$LAB_SWITCH" tuntap add dev "$LAB_HOST" mode tap
ip -netns "$LAB_SWITCH" link set "$LAB_HOST" master "$LAB_BRIDGE" up

# cache=unsafe: a power cut is the end of this process, not of the machine, and what was written stays written.
# shellcheck disable=SC2086 # LAB_QEMU is several words
exec nsenter --net="/run/netns/$LAB_SWITCH" -- $LAB_QEMU \
    -name "$LAB_MACHINE" -nodefaults -no-user-config -display none -serial stdio \
    -accel "$LAB_ACCEL" -cpu "$LAB_CPU_MODEL" -smp "$LAB_CPUS" -m "$LAB_MEMORY" \
    -kernel "$LAB_KERNEL" -initrd "$LAB_INITRD" \
    -append "root=/dev/vda rw console=$LAB_CONSOLE net.ifnames=0 mitigations=off panic=1 quiet $LAB_KERNEL_ARGS" \
    -drive "file=$LAB_DIR/disk,format=raw,if=virtio,cache=unsafe,discard=unmap" \
    -netdev "tap,id=net,ifname=$LAB_HOST,script=no,downscript=no" \
    -device "virtio-net-pci,netdev=net,mac=$LAB_MAC,romfile=" -device virtio-rng-pci
