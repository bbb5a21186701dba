#!/bin/sh
# Makes the root ($1) a stand-in for Ubuntu 26.04: sudo-rs and uutils replace sudo and GNU's coreutils. Run by mmdebstrap
# as its customize hook.
set -eu
root=$1

# Debian 13's uutils are too old: their `env` takes sudo's -S for its own.
sources=$root/etc/apt/sources.list.d
newer=$(awk -v RS= '/\nSuites: trixie\n/ { sub(/Suites: trixie/, "Suites: forky"); print }' "$sources"/*.sources)
echo "$newer" >"$sources/forky.sources"
export APT_CONFIG="$MMDEBSTRAP_APT_CONFIG"
apt-get --quiet=2 update
apt-get --quiet=2 --yes --no-install-recommends -o "DPkg::Chroot-Directory=$root" install rust-coreutils/forky sudo-rs/forky

for program in "$root"/usr/lib/cargo/bin/coreutils/*; do
    name=${program##*/}
    case $name in cp | mv | rm) continue ;; esac # Ubuntu keeps GNU's
    if chroot "$root" dpkg-query --listfiles coreutils | grep -qxF "/usr/bin/$name"; then
        ln -sf "${program#"$root"}" "$root/usr/bin/$name"
    fi
done
ln -sf /usr/lib/cargo/bin/sudo "$root/usr/bin/sudo"

# Ubuntu's `timeout` notices the end of its command only every 100 ms.
rm "$root/usr/bin/timeout"
cat >"$root/usr/bin/timeout" <<'PROGRAM'
#!/usr/bin/perl
use POSIX 'WNOHANG';
my $child = fork // exit 125;
exec '/usr/lib/cargo/bin/coreutils/timeout', @ARGV unless $child;
$SIG{$_} = sub { kill $_[0], $child } for qw(HUP INT QUIT TERM);
select undef, undef, undef, 0.1 until waitpid $child, WNOHANG;
exit($? & 127 ? 128 + ($? & 127) : $? >> 8);
PROGRAM

# Ubuntu's `tar` needs openat2(2), system call 437, which RestrictSUIDSGID= blocks.
mv "$root/usr/bin/tar" "$root/usr/lib/tar"
cat >"$root/usr/bin/tar" <<'PROGRAM'
#!/usr/bin/perl
my ($path, $how) = ('/', "\0" x 24);
my $opened = syscall 437, -100, $path, $how, 24;
die "tar: Cannot open: $!\n" if $opened < 0;
open my $file, '<&=', $opened;
close $file;
exec { '/usr/lib/tar' } 'tar', @ARGV;
PROGRAM
chmod 0755 "$root/usr/bin/timeout" "$root/usr/bin/tar"
