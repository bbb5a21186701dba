#!/bin/sh
# Makes the root ($1) a stand-in for Rocky Linux: Debian's binaries under the names and paths of the RHEL family, with
# dnf, firewalld and NetworkManager, and without apt and dpkg. Run by mmdebstrap as its customize hook.
set -eu
root=$1
repository=/usr/local/lib/repository
# Debian 12 has the dnf, firewalld and systemd of release 9, and Debian 13 those of release 10.
case $(cat "$root/etc/debian_version") in 12*) major=9 ;; *) major=10 ;; esac

systemctl --quiet --root="$root" disable nginx.service keepalived.service logrotate.timer
systemctl --quiet --root="$root" mask dnf-makecache.timer NetworkManager-wait-online.service wpa_supplicant.service
mkdir -p "$root/etc/rpm" "$root/etc/yum.repos.d" "$root/etc/dnf" "$root/usr/lib64/nginx/modules" "$root$repository"
mv "$root/usr/lib/nginx/modules/ngx_stream_module.so" "$root/usr/lib64/nginx/modules/"
rm -rf "$root"/etc/init.d/* "$root/etc/nginx" "$root/usr/lib/nginx" "$root/usr/share/nginx/modules" "$root/var/lib/nginx"
rm -f "$root/usr/lib/python3/dist-packages/dnf-plugins/local.py" # only Debian counts it among the core plugins
echo '%_dbpath /var/lib/rpm' >"$root/etc/rpm/macros.db"
printf '[main]\nbest=True\nclean_requirements_on_remove=True\nskip_if_unavailable=False\n' >"$root/etc/dnf/dnf.conf"
printf '[baseos]\nname=BaseOS\nbaseurl=file://%s\ngpgcheck=0\n' $repository >"$root/etc/yum.repos.d/baseos.repo"

package() { # NAME TAGS SECTIONS FILE...: describes a package that takes the files out of the root
    name=$1 tags=$2 sections=$3
    shift 3
    mkdir -p "$root/build/$name"
    for file; do
        cp --parents --dereference "$root$file" "$root/build/$name"
        rm "$root$file"
    done
    printf '%s\n' "Name: $name" 'Version: 1' "Release: 1.el$major" 'Summary: A stand-in' 'License: none' 'AutoReqProv: no' \
        "$tags" %description "$sections" %install "[ $# = 0 ] || cp -a /build/$name$root/. %{buildroot}" %files "$@" \
        >"$root/build/$name.spec"
}

# Those of a minimal installation have no files: Debian's stay in place.
present='ca-certificates dbus diffutils iproute iptables-nft kmod nftables openssh-clients procps-ng python3 tar util-linux'
for name in $present curl perl-Errno perl-IO perl-Socket; do package "$name" '' ''; done
package curl-minimal "$(printf 'Provides: curl = 1\nConflicts: curl')" ''
package rocky-release "Provides: system-release, system-release(releasever) = $major" ''
package bash 'Provides: /bin/sh' ''
package nginx-filesystem '' "$(printf '%s\n' %pre \
    'getent passwd nginx >/dev/null || useradd --system --user-group --home-dir /var/lib/nginx nginx' \
    'install --directory --owner=nginx --mode=770 /var/lib/nginx')"
package nginx 'Requires: nginx-filesystem' '' /usr/sbin/nginx /usr/lib/systemd/system/nginx.service
package nginx-mod-stream 'Requires: nginx' '' /usr/lib64/nginx/modules/ngx_stream_module.so
package keepalived '' '' /usr/sbin/keepalived /usr/lib/systemd/system/keepalived.service
package conntrack-tools '' '' /usr/sbin/conntrack
package perl-interpreter '' '' /usr/bin/perl
for name in ethtool ipset ipvsadm logrotate; do package $name '' '' /usr/sbin/$name; done
for name in jq openssl socat; do package $name '' '' /usr/bin/$name; done
# shellcheck disable=SC2016,SC2086 # expanded in the chroot; a list
chroot "$root" sh -euc '
    cd "$0"
    rpmbuild --quiet -bb --define "_rpmdir $0" --define "_topdir /build" --define "_rpmfilename %%{NAME}.rpm" \
        --define "__os_install_post %{nil}" --define "_build_id_links none" --define "_binary_payload w1.gzdio" /build/*.spec
    createrepo_c --quiet .
    rpm --install $(printf "%s.rpm " "$@")' $repository $present bash curl-minimal rocky-release
rm -r "$root/build"

cat >"$root/usr/lib/os-release" <<CONF
NAME="Rocky Linux"
PRETTY_NAME="A stand-in for Rocky Linux $major"
ID="rocky"
ID_LIKE="rhel centos fedora"
VERSION_ID="$major.0"
PLATFORM_ID="platform:el$major"
CONF
rm -f "$root"/usr/bin/apt* "$root"/usr/bin/dpkg* "$root/usr/bin/mawk" "$root/etc/debian_version"
ln -sf bash "$root/usr/bin/sh"
chroot "$root" userdel www-data
chroot "$root" groupmod --new-name nobody nogroup
sed -i 's|secure_path=.*|secure_path=/sbin:/bin:/usr/sbin:/usr/bin|' "$root/etc/sudoers"

# NetworkManager takes the interfaces over from the lab. With a writable /sys it would wait for udev.
mkdir -p "$root/etc/systemd/system/NetworkManager.service.d"
printf '[Service]\nReadOnlyPaths=/sys\n' >"$root/etc/systemd/system/NetworkManager.service.d/lab.conf"
printf '[main]\nplugins=keyfile\n[device-lab]\nmatch-device=interface-name:eth0\nkeep-configuration=no\n' \
    >"$root/etc/NetworkManager/NetworkManager.conf"

# The commands of SELinux only report a mode: nothing is enforced.
mkdir -p "$root/etc/selinux"
printf 'SELINUX=enforcing\nSELINUXTYPE=targeted\n' >"$root/etc/selinux/config"
cat >"$root/usr/sbin/getenforce" <<'CONF'
#!/bin/sh
cat /run/selinux-mode 2>/dev/null || sed -n 's/^SELINUX=\(.\)/\u\1/p' /etc/selinux/config
CONF
cat >"$root/usr/sbin/setenforce" <<'CONF'
#!/bin/sh
if [ "$1" = 0 ]; then echo Permissive; else echo Enforcing; fi >/run/selinux-mode
CONF
chmod 0755 "$root/usr/sbin/getenforce" "$root/usr/sbin/setenforce"
