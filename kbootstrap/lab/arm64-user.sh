#!/bin/sh
# Runs a command that executes arm64 binaries, through QEMU's user-mode emulator: `arm64-user.sh WORK COMMAND...`.
#
# The emulator is unpacked into the directory WORK and registered in a user namespace, which has a binfmt_misc table of
# its own since Linux 6.7. Installing its package would change the table of the whole machine.
set -eu

if [ "$1" = --inside ]; then
    work=$2
    shift 2
    mount -t binfmt_misc binfmt_misc "$work/binfmt" || {
        echo "arm64 lab hosts need Linux 6.7 or later, with binfmt_misc" >&2
        exit 1
    }
    # An ELF header up to its machine type, 0xb7; the mask accepts executables and shared objects of any OS ABI.
    magic='\x7fELF\x02\x01\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x02\x00\xb7\x00'
    mask='\xff\xff\xff\xff\xff\xff\xff\x00\xff\xff\xff\xff\xff\xff\xff\xff\xfe\xff\xff\xff'
    printf '%s' ":arm64:M::$magic:$mask:$work/usr/bin/qemu-aarch64-static:F" >"$work/binfmt/register"
    exec "$@"
fi

work=$1
mkdir "$work/binfmt"
for package in qemu-user-static qemu-user; do # since Debian 13, the first has only links to the second
    [ ! -f "$work/usr/bin/qemu-aarch64-static" ] || break
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "$package")
    dpkg-deb --fsys-tarfile "$work/${package}_"*.deb | tar -x -C "$work" --wildcards './usr/bin/qemu-aarch64*'
done

# Only a process outside the namespace may map all user IDs, which the files of a root file system need.
unshare --user true
mkfifo "$work/entered" "$work/mapped"
exec 3<&0
# shellcheck disable=SC2016 # the inner shell expands them
unshare --user --mount sh -c 'echo >"$1/entered"; read -r _ <"$1/mapped"; exec sh "$0" --inside "$@"' "$0" "$@" <&3 &
read -r _ <"$work/entered"
for map in uid_map gid_map; do echo '0 0 65536' >"/proc/$!/$map"; done
echo >"$work/mapped"
wait $!
