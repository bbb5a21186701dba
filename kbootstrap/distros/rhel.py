"""RHEL 9 and 10, their rebuilds, and openEuler: dnf 4 and rpm."""

from collections.abc import Sequence

from kbootstrap.distros.distro import DETACHED, UPDATE_LOG, Distro, wait_for_lock
from kbootstrap.facts.system.boot import REQUIRED
from kbootstrap.facts.system.updates import QUERY_SECONDS, Update, Updates
from kbootstrap.shell import Script, quote, sh
from kbootstrap.transport.timeouts import scaled

_CACHE = "/var/cache/dnf"
_TRANSACTION_LOCK = "/var/lib/dnf/rpmdb_lock.pid"
_PROBE_SECONDS = 15
"""A dnf that has not failed by then is downloading."""

_DNF = sh(t"dnf --assumeyes --setopt=exit_on_lock=True")
"""By itself, dnf waits for a lock without a deadline."""
_WAIT_FOR_LOCK = wait_for_lock("dnf or rpm", "already locked by", "can't create transaction lock")
_TEMPORARY_CACHE = sh(t"""\
cache=$(mktemp -d -p /var/tmp kbootstrap.XXXXXX)
trap 'rm -rf "$cache"' EXIT; trap 'exit 1' HUP INT PIPE TERM
""")

_QUERY = """\
import os, sys, time
import dnf, hawkey

cache, mode = sys.argv[1:]

def query(base):
    base.conf.read()
    base.conf.substitutions.update_from_etc("/")
    base.conf.cachedir = cache
    base.init_plugins(disabled_glob=["subscription-manager", "product-id", "upload-profile"])  # they use the network
    base.pre_configure_plugins()
    base.read_all_repos()
    base.configure_plugins()
    repos = list(base.repos.iter_enabled())
    for repo in repos:
        repo.skip_if_unavailable = False
    try:
        base.fill_sack_from_repos_in_cache()
    except dnf.exceptions.RepoError:
        repos = []
    if not repos:
        raise dnf.exceptions.Error("no package lists")
    if mode == "status":
        print("age", int(time.time() - min(os.path.getmtime(repo.get_metadata_path("primary")) for repo in repos)))
    installed = base.sack.query().installed()
    if set(installed.duplicated()) - set(installed.filter(provides=base.conf.installonlypkgs)):
        print("interrupted")
    current = {package.name: package for package in installed.latest()}
    newer = {package.name for package in base.sack.query(flags=hawkey.IGNORE_REGULAR_EXCLUDES).upgrades()}
    if newer and mode != "all" and not any(repo.get_metadata_path("updateinfo") for repo in repos):
        raise dnf.exceptions.Error("its repositories do not say which updates are security updates")
    fixes = {
        name for name in newer & set(current)
        if any(one.type == hawkey.ADVISORY_SECURITY for one in current[name].get_advisories(hawkey.GT))
    }
    if mode == "security":
        newer = fixes
        for name in fixes:
            base.upgrade(name)
    else:
        base.upgrade_all()
    base.resolve()
    planned = sorted(base.transaction.install_set)
    for new in planned:
        old = "[%s] " % current[new.name].evr if new.name in current else ""
        print("Inst %s %s(%s [%s])" % (new.name, old, new.evr, new.arch))
    print("security", *sorted(fixes))
    print("held", *sorted(newer - {new.name for new in planned}))

try:
    query(dnf.Base())
except Exception as error:
    for line in (str(error) or repr(error)).splitlines():
        print("error", line)
"""
"""A script for dnf's Python API that prints the updates in a cache. The command prints a transaction only as a table.

A killed transaction leaves two versions of a package. Kernels are meant to have several.
"""


def _query_command(cache: Script, mode: str) -> Script:
    """Return the command that prints updates. `mode` is `all`, `security`, or `status` for all and the lists' age."""
    return sh(t"/usr/bin/python3 -I -c {_QUERY} {cache} {mode}")


def _upgrade_arguments(updates: Sequence[Update]) -> Script:
    """Return dnf's arguments for exactly these updates. It skips the new packages, and adds them as dependencies."""
    return sh(t"{('upgrade', *(f'{update.name}-{update.version}.{update.arch}' for update in updates))}")


class Rhel(Distro):
    """The RHEL family."""

    ids = ("rhel", "centos", "openEuler")
    oldest = frozendict({"rhel": (9,), "rocky": (9,), "almalinux": (9,), "centos": (9,), "openEuler": (24, 3)})
    supported = "RHEL, Rocky Linux, AlmaLinux and CentOS Stream 9 and later, openEuler 24.03 and later"
    experimental = True

    package_manager = "dnf"
    repair_command = "dnf check"
    renamed = frozendict(
        {
            "conntrack": "conntrack-tools",
            "iproute2": "iproute",
            "iptables": "iptables-nft",  # EPEL's iptables-legacy provides `iptables` too
            "libnginx-mod-stream": "nginx-mod-stream",
            "mount": "util-linux",
            "openssh-client": "openssh-clients",
            "procps": "procps-ng",
        }
    )
    base_packages = ("openssl", "perl-Errno", "perl-IO", "perl-Socket", "perl-interpreter")

    nginx_user = "nginx"
    nginx_stream_module = "/usr/lib64/nginx/modules/ngx_stream_module.so"
    has_selinux = True
    has_network_manager = True
    conflicting_units = frozendict(
        {
            "fapolicyd.service": "denies binaries that no package has installed",
            "nm-cloud-setup.service": "adds routing rules that bypass the routes to pods",
        }
    )

    # What a package provides counts as installed: curl-minimal provides curl, and conflicts with it.
    list_packages = Script(
        "rpm --query --all --queryformat='[%{PROVIDENAME} %{PROVIDEVERSION}\\n]' | grep -v '^[^ ]*('"
    )
    probe_sources = sh(t"""\
{_TEMPORARY_CACHE}timeout --kill-after=1 {scaled(_PROBE_SECONDS)} dnf --quiet --setopt=cachedir="$cache" \\
  --setopt=timeout=5 --setopt=retries=1 makecache >/dev/null
[ $? = 1 ] || echo yes""")
    pending_updates = sh(t"timeout {scaled(QUERY_SECONDS)} {_query_command(quote(_CACHE), 'status')}")
    wait_until_idle = sh(t"""\
{_WAIT_FOR_LOCK}
is_idle() {{
  owner=$(cat {_TRANSACTION_LOCK} 2>/dev/null) && [ -d "/proc/${{owner:-none}}" ] || return 0
  echo "the package database is already locked by $owner" >&2
  return 1
}}
patiently is_idle
""")
    clear_updates = sh(t"rm -f {_CACHE}/*/packages/*.rpm\n")

    def install_script(self, names: Sequence[str]) -> Script:
        return _install(sh(t"{names}"))

    def install_modules_script(self) -> Script:
        """The bare name would install the modules of the newest kernel in the repositories, along with that kernel.

        So name the running kernel, and the newest installed one, which boots next. A release such as
        6.12.0-55.el10.aarch64+64k belongs to kernel-64k.
        """
        return sh(t"""\
releases=$(ls /lib/modules/*/vmlinuz 2>/dev/null | cut -d/ -f4 | sort -V | tail -n 1; uname -r)
packages=$(echo "$releases" |
  sed -E 's/^([^+]*)$/kernel-modules-extra-\\1/; s/(.*)[+](.*)/kernel-\\2-modules-extra-\\1/')
{_install(sh(t"$packages"))} || {{
  echo "if the repositories no longer have this kernel, run on the host:" \\
    "dnf upgrade kernel && dnf install kernel-modules-extra && reboot" >&2
  exit 1
}}""")

    def remove_script(self, list_file: str) -> Script:
        """`dnf remove` would also remove all that depends on them. So remove what becomes unneeded without them."""
        return sh(t"""\
{_WAIT_FOR_LOCK}
ours=$(rpm --query --whatprovides --queryformat='%{{NAME}}\\n' $(sort -u {list_file}) | grep -v ' ' || :)
mark() {{ patiently {_DNF} --quiet --disablerepo='*' mark "$1" $ours; }}
unneeded() {{ dnf --quiet --disablerepo='*' repoquery --unneeded --queryformat='%{{name}}-%{{evr}}.%{{arch}}'; }}
if [ -n "$ours" ]; then
  mark install; before=$(unneeded)
  mark remove; after=$(unneeded)
  set -- $(echo "$after" | grep -vxF "$before")
  [ $# = 0 ] || patiently rpm --erase "$@"
fi""")

    def find_updates_script(self, *, security_only: bool, dry_run: bool) -> Script:
        copy = sh(t'{_TEMPORARY_CACHE}cp -a {_CACHE}/. "$cache" 2>/dev/null || :; rm -f "$cache"/*.pid')
        return sh(t"""\
{_WAIT_FOR_LOCK}{copy if dry_run else sh(t"cache={_CACHE}")}
patiently {_DNF} --quiet --setopt=cachedir="$cache" --setopt='*.skip_if_unavailable=False' --refresh makecache
{_query_command(sh(t'"$cache"'), "security" if security_only else "all")}""")

    def download_script(self, updates: Sequence[Update]) -> Script:
        return sh(t"{_WAIT_FOR_LOCK}patiently {_DNF} --quiet --downloadonly {_upgrade_arguments(updates)}")

    def require_space_script(self, updates: Sequence[Update]) -> Script:
        """rpm's test of a transaction covers every file system."""
        test = sh(t"--cacheonly --setopt=tsflags=test --setopt=keepcache=True")
        return (
            sh(t"{_WAIT_FOR_LOCK}patiently {_DNF} --quiet {test} {_upgrade_arguments(updates)}")
            if updates
            else sh(t":")
        )

    def install_updates_script(self, updates: Updates) -> Script:
        """dnf's plugin needs-restarting, if installed, knows of updates that no process shows, such as microcode."""
        repair = sh(t"patiently detached {_DNF} --setopt=keepcache=True remove --duplicates")
        upgrade = sh(t"patiently detached {_DNF} --cacheonly {_upgrade_arguments(updates.packages)}")
        return sh(t"""\
{_WAIT_FOR_LOCK}{DETACHED}
{repair if updates.interrupted else Script()}
{upgrade if updates.packages else Script()}
sed -n 's/.*warning: \\(.*\\) created as .*[.]rpmnew$/\\1/p' {UPDATE_LOG} | while read -r file; do
  tell "kept the modified $file; the package's new version is $file.rpmnew"
done
case $(dnf --disablerepo='*' needs-restarting --reboothint 2>/dev/null) in
  *"Reboot is required"*) touch {REQUIRED} ;;
esac""")


def _install(arguments: Script) -> Script:
    """Return shell code that installs packages. Cached lists may name files that the mirrors no longer have."""
    command = sh(t"patiently {_DNF} --quiet --setopt=install_weak_deps=False install {arguments}")
    return sh(t"{_WAIT_FOR_LOCK}{command} 2>/dev/null || {command} --refresh")


RHEL = Rhel()
