"""Debian and Ubuntu: apt and dpkg, coping with concurrent and interrupted runs.

apt waits for only some locks, and dpkg for none. Both name the lock's holder, so a lock failure is reported and the
command is retried.
"""

from collections.abc import Iterable, Sequence

from kbootstrap.distros.distro import DETACHED, UPDATE_LOG, Distro, wait_for_lock
from kbootstrap.facts.system.updates import QUERY_SECONDS, Update, Updates
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.timeouts import scaled

LISTS = "/var/lib/apt/lists"
REFRESHED = "/var/lib/apt/periodic/update-success-stamp"
"""Touched after a successful refresh of the lists, also by Ubuntu. Lists that were current keep their own times."""

DPKG_STATUS = sh(t"dpkg-query --status")
"""Prints the package database, including the changes that a killed dpkg has left in its journal."""

_REQUEST_TIMEOUT = 5
"""Timeout for each package source, including the DNS lookup."""

_CONFIGURATION = ("--force-confdef", "--force-confold")
"""Keep modified configuration files. Otherwise dpkg would prompt, and the run is not interactive."""
_KEEP_CONFIGURATION = tuple(sh(t"-o DPkg::Options::={option}") for option in _CONFIGURATION)

NO_SOURCES = (sh(t"-o Dir::Etc::SourceList=/dev/null"), sh(t"-o Dir::Etc::SourceParts=/dev/null"))

UPDATES = "/var/cache/kbootstrap/updates"
"""The directory on a host that holds the files of its updates until they are installed."""
_SPARE_KIB = 100 * 1024
"""Free space for dpkg's database, logs and generated files."""

_WAIT_FOR_LOCK = sh(t"""\
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1  # Ubuntu's apt would restart what serves
{wait_for_lock("apt or dpkg", "Could not get lock", "locked by another process")}""")


REPORT_INTERRUPTED = Script("""\
if dpkg-query --show --showformat='${db:Status-Abbrev}\\n' | grep -q '^.[HUFWt]\\|^..R'; then echo interrupted; fi
""")
"""Shell code that tells `parse_updates` of an unfinished installation."""


def query_script(options: Script = Script(), *, security_only: bool = False, quick: bool = False) -> Script:
    """Return shell code that prints the updates for `parse_updates`, from the current lists. `options` are apt's.

    A `quick` query omits new packages and architectures, since a simulation costs 20 ms for each package.
    """
    mode = "--print-uris" if quick else "--simulate"
    # An update fixes a vulnerability if any newer version is in a security suite: a later one may have superseded it.
    return sh(t"""\
simulate() {{
  plan=$(apt-get {options} -o Dir::Log::Planner= {mode} --verbose-versions --fix-broken --no-remove "$@" 2>&1) && return
  printf '%s\\n' "$plan" | sed 's/^/error /'
  exit 0
}}
section() {{ printf '%s\\n' "$plan" | awk -v title="$1" '/^[^ ]/ {{ listed = $0 ~ title; next }} listed'; }}
simulate upgrade --with-new-pkgs
held=$(section 'kept back|due to phasing' | awk '{{ print $1 }}')
installed=$(section 'will be upgraded' | awk '{{ print $1 }}')
security() {{
  [ $# = 0 ] || apt-cache {options} policy "$@" | awk '
    /^[^ ]/ {{ name = substr($1, 1, length($1) - 1); newer = 1 }}
    /^ \\*\\*\\* / {{ newer = 0 }}
    newer && $3 ~ /-security(\\/|$)/ {{ print name; newer = 0 }}'
}}
fixes=$(security $installed $held)
if {"true" if security_only else "false"}; then
  held=$(printf '%s\\n' $held | grep -xF "$fixes" || :)
  simulate install $(printf '%s\\n' $installed | grep -xF "$fixes" || :)
fi
printf '%s\\n' "$plan" | grep '^Inst ' ||
  section 'will be upgraded' | tr -d '()' | awk '{{ print "Inst", $1, "[" $2 "] (" $4, "[unknown])" }}'
echo security $fixes
echo held $held
""")


def install_script(names: Iterable[str], files: Script = Script(), options: Iterable[Script] = ()) -> Script:
    """Return shell code that installs `names`, from `files` (with all dependencies) or the host's repositories.

    Interrupted installations are completed, and nothing is removed. An unrelated broken package is tolerated if all of
    `names` end up installed.
    """
    wanted = sh(t"{[*names]}")
    # Not for files: they include installed dependencies, and reinstalling a library such as OpenSSL requires a reboot.
    settings = joined((*_KEEP_CONFIGURATION, *options, *(() if files else (sh(t"--reinstall"),))), " ")
    if files:  # apt refuses to work while any other package has unmet dependencies
        fallback = sh(t"patiently dpkg --install {_CONFIGURATION} {files}")
    else:
        fallback = Script("{ patiently apt-get update -qq || true; install_packages; }")
    return sh(t"""\
{_WAIT_FOR_LOCK}
install_packages() {{
  patiently apt-get install -qq -y --no-install-recommends --fix-broken --no-remove \\
    -o DPkg::Use-Pty=0 {settings} {files or wanted} && are_installed  # apt may be content with one that dpkg is not
}}
are_installed() {{
  states=$(dpkg-query --show --showformat='${{db:Status-Status}}\\n' {wanted}) &&
    ! printf '%s\\n' "$states" | grep -vqx installed
}}
patiently dpkg --configure -a {_CONFIGURATION} || true  # left by a killed run; apt repairs the rest
install_packages || {fallback} || {{
  code=$?
  are_installed || exit $code
  tell "an unrelated package is broken: see dpkg --audit"
}}""")


class Debian(Distro):
    """Debian and its derivatives."""

    ids = ("debian", "ubuntu")
    oldest = frozendict({"debian": (12,), "ubuntu": (22, 4)})
    supported = "Debian 12 and later, Ubuntu 22.04 and later"

    package_manager = "apt-get"
    repair_command = "apt-get --fix-broken install"
    takes_debs = True
    has_needrestart = True

    nginx_user = "www-data"
    nginx_stream_module = "modules/ngx_stream_module.so"

    list_packages = Script(
        "dpkg-query --show --showformat='${db:Status-Abbrev}${Package} ${Version}\\n' | sed -n 's/^.i //p'"
    )
    probe_sources = sh(t"""\
dir=$(mktemp -d)
for list in $(apt-get update --print-uris | sed -n "s/^'\\(.*InRelease\\)'.*/\\1/p"); do
  timeout {scaled(_REQUEST_TIMEOUT)} /usr/lib/apt/apt-helper -o Acquire::Retries=0 download-file "$list" "$dir/list" \\
    >/dev/null && echo yes && break
done
rm -rf "$dir"
""")
    pending_updates = sh(t"""\
lists=$(find {LISTS} -maxdepth 1 -name '*_Packages*')
[ -n "$lists" ] || {{ echo 'error no package lists'; exit; }}
refreshed=$(stat --format=%Z $lists {LISTS}/*Release {REFRESHED} | sort -n | tail -n 1)
echo "age $(($(date +%s) - refreshed))"
{REPORT_INTERRUPTED}
timeout {scaled(QUERY_SECONDS)} sh <<'END_OF_QUERY'
{query_script(sh(t"-o Dir::Cache::pkgcache="), quick=True)}
END_OF_QUERY""")
    wait_until_idle = sh(t"""\
{_WAIT_FOR_LOCK}
patiently apt-get check -qq 2>/dev/null ||
  case $errors in *"did not finish within"*) printf '%s\\n' "$errors" >&2; exit 1 ;; esac
""")
    clear_updates = sh(t"rm -rf {UPDATES}; mkdir -p {UPDATES}\n")

    def install_script(self, names: Sequence[str]) -> Script:
        return install_script(names)

    def remove_script(self, list_file: str) -> Script:
        return sh(t"{_WAIT_FOR_LOCK}patiently dpkg --purge $(sort -u {list_file})")

    def find_updates_script(self, *, security_only: bool, dry_run: bool) -> Script:
        if dry_run:
            options = sh(t'-o Dir::State::lists="$copy/lists" -o Dir::Cache="$copy"')
            refresh = sh(t"""\
copy=$(mktemp -d -p /var/tmp kbootstrap.XXXXXX)
trap 'rm -rf "$copy"' EXIT; trap 'exit 1' HUP INT PIPE TERM
chmod 755 "$copy"; cp -a {LISTS} "$copy/lists"
# These hooks would record that the host's own lists were refreshed. Only a file can clear a list.
printf '#clear APT::Update::%s;\\n' Post-Invoke Post-Invoke-Success >"$copy/apt.conf"
apt-get -c "$copy/apt.conf" {options} update -qq --error-on=any""")
        else:
            options = Script()
            refresh = sh(t"""\
{_WAIT_FOR_LOCK}patiently apt-get update -qq --error-on=any
mkdir -p {REFRESHED.rpartition("/")[0]}; touch {REFRESHED}""")
        return sh(t"{refresh}\n{REPORT_INTERRUPTED}{query_script(options, security_only=security_only)}")

    def download_script(self, updates: Sequence[Update]) -> Script:
        wanted = [f"{update.name}:{update.arch}={update.version}" for update in updates]
        return sh(t"cd {UPDATES}; chown _apt . || :\napt-get download -qq {wanted}; chown -R root .\n")

    def require_space_script(self, updates: Sequence[Update]) -> Script:
        """apt checks only the space for downloads. dpkg unpacks a file beside the old one; a kernel needs an initrd."""
        return sh(t"""\
require_space() {{
  free=$(df -Pk "$1" | awk 'NR == 2 {{ print $4 }}')
  [ "$free" -ge "$2" ] || {{ echo "$1 has $((free / 1024)) MiB free, and needs $(($2 / 1024)) MiB$3" >&2; exit 1; }}
}}
largest() {{ du -k "$@" 2>/dev/null | awk '$1 > most {{ most = $1 }} END {{ print most + 0 }}'; }}
sizes=$(find {UPDATES} -name '*.deb' -exec dpkg-deb --field {{}} Installed-Size ';')
require_space /usr $(($(printf '%s + ' $sizes 0) {_SPARE_KIB})) ""
require_space /var {_SPARE_KIB} ""
kernels=$(find {UPDATES} -name 'linux-image-[0-9]*.deb' | wc -l)
each=$((($(largest /boot/vmlinu*) + $(largest /boot/initrd*)) * 5 / 4))
[ "$kernels" = 0 ] || require_space /boot $((kernels * each)) "; apt-get autoremove --purge removes old kernels"
""")

    def install_updates_script(self, updates: Updates) -> Script:
        """Install the files in UPDATES. Nothing is removed or downgraded."""
        options = joined(
            (*_KEEP_CONFIGURATION, *NO_SOURCES, sh(t"-o Dir::Cache::pkgcache="), sh(t"-o Dir::Cache::srcpkgcache=")),
            " ",
        )
        return sh(t"""\
{_WAIT_FOR_LOCK}
export UCF_FORCE_CONFFOLD=1 APT_LISTCHANGES_FRONTEND=none APT_LISTBUGS_FRONTEND=none
{DETACHED}
tell_of_conffiles() {{
  sed -n "s/^Configuration file '\\([^']*\\)'.*/\\1/p" {UPDATE_LOG} | while read -r file; do
    tell "kept the modified $file; the package's new version is $file.dpkg-dist"
  done
}}
mkdir -p {UPDATES}
patiently detached dpkg --configure -a {_CONFIGURATION} 2>/dev/null || :  # apt repairs the rest
tell_of_conffiles
patiently detached apt-get install -q -y --fix-broken --no-remove --mark-auto -o DPkg::Use-Pty=0 {options} \\
  $(find {UPDATES} -name '*.deb')
tell_of_conffiles
rm -rf {UPDATES}""")


DEBIAN = Debian()
