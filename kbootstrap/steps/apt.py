"""Shell code that installs and updates packages, coping with concurrent and interrupted package manager runs.

apt waits for only some locks, and dpkg for none. Both name the lock's holder, so a lock failure is reported and the
command is retried.
"""

from collections.abc import Iterable, Mapping

from kbootstrap.facts.fact import scaled
from kbootstrap.facts.system.updates import LISTS, REFRESHED, REPORT_INTERRUPTED, Update, query_script
from kbootstrap.steps.step import quote

LOCK_WAIT = 600
"""Seconds to wait for other package manager runs. The upgrades after a machine's first boot can take this long."""
_RETRY_SECONDS = 5

_CONFIGURATION = ("--force-confdef", "--force-confold")
"""Keep modified configuration files. Otherwise dpkg would prompt, and the run is not interactive."""
_KEEP_CONFIGURATION = tuple(f"-o DPkg::Options::={option}" for option in _CONFIGURATION)

NO_SOURCES = ("-o Dir::Etc::SourceList=/dev/null", "-o Dir::Etc::SourceParts=/dev/null")

UPDATES = "/var/cache/kbootstrap/updates"
"""The directory on a host that holds the files of its updates until they are installed."""
UPDATE_LOG = "/run/kbootstrap/updates.log"
"""apt's output. It is in memory, so that it can report a full disk."""
_SPARE_KIB = 100 * 1024
"""Free space for dpkg's database, logs and generated files."""

WAIT_FOR_LOCK = f"""\
export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1  # Ubuntu's apt would restart what serves
waited=0 holder=
patiently() {{
  while :; do
    code=0
    {{ errors=$("$@" 2>&1 >&3 3>&-) || code=$?; }} 3>&1
    case "$code $errors" in
      0\\ *) break ;;
      *"Could not get lock"* | *"locked by another process"*) ;;
      *) break ;;
    esac
    pid=$(printf '%s\\n' "$errors" | sed -n 's/.*\\(by process\\|with pid\\) \\([0-9]*\\).*/\\2/p' | head -n 1)
    if [ $waited -ge {scaled(LOCK_WAIT)} ]; then
      errors="$errors
it did not finish within $((waited / 60)) min: inspect it with ps -fp ${{pid:-PID}}"
      break
    fi
    if [ "${{pid:=unknown}}" != "$holder" ]; then
      holder=$pid
      who=$(ps -o comm= -p "$pid" 2>/dev/null) &&
        who="$who (pid $pid, running for $(ps -o etime= -p "$pid" | tr -d ' '))"
      tell "another package manager is running: ${{who:-apt or dpkg}}; waiting for it," \\
        "$(( ({scaled(LOCK_WAIT)} - waited) / 60 )) min at most"
    fi
    sleep {_RETRY_SECONDS}
    waited=$((waited + {_RETRY_SECONDS}))
  done
  [ -z "$errors" ] || printf '%s\\n' "$errors" >&2
  return $code
}}
"""
"""Shell function that runs an apt or dpkg command, waiting for other package manager runs if needed."""


def install_script(names: Iterable[str], files: str = "", options: Iterable[str] = ()) -> str:
    """Return shell code that installs `names`, from `files` (with all dependencies) or the host's repositories.

    Interrupted installations are completed, and nothing is removed. An unrelated broken package is tolerated if all of
    `names` end up installed.
    """
    wanted = " ".join(map(quote, names))
    configuration = " ".join(_CONFIGURATION)
    settings = " ".join((*_KEEP_CONFIGURATION, *options))
    if files:  # apt refuses to work while any other package has unmet dependencies
        fallback = f"patiently dpkg --install {configuration} {files}"
    else:
        fallback = "{ patiently apt-get update -qq || true; install_packages; }"
    return f"""\
{WAIT_FOR_LOCK}
install_packages() {{
  patiently apt-get install -qq -y --no-install-recommends --fix-broken --no-remove --reinstall \\
    -o DPkg::Use-Pty=0 {settings} {files or wanted} && are_installed  # apt may be content with one that dpkg is not
}}
are_installed() {{
  states=$(dpkg-query --show --showformat='${{db:Status-Status}}\\n' {wanted}) &&
    ! printf '%s\\n' "$states" | grep -vqx installed
}}
patiently dpkg --configure -a {configuration} || true  # left by a killed run; apt repairs the rest
install_packages || {fallback} || {{
  code=$?
  are_installed || exit $code
  tell "an unrelated package is broken: see dpkg --audit"
}}"""


def export_script(environment: Mapping[str, str]) -> str:
    """Return shell code that exports variables for apt, such as `http_proxy`."""
    return "".join(f"export {name}={quote(value)}\n" for name, value in environment.items())


WAIT_UNTIL_IDLE = f"""\
{WAIT_FOR_LOCK}
patiently apt-get check -qq 2>/dev/null ||
  case $errors in *"did not finish within"*) printf '%s\\n' "$errors" >&2; exit 1 ;; esac
"""
"""Shell code that waits for other package manager runs, such as the one that a killed `patch` has left running.

It fails only if they do not end: broken packages are repaired later.
"""


def find_updates_script(*, security_only: bool, dry_run: bool) -> str:
    """Return shell code that refreshes the package lists, and prints the updates for `parse_updates`.

    It fails if any source cannot be read. A dry run refreshes a temporary copy of the lists.
    """
    if dry_run:
        options = '-o Dir::State::lists="$copy/lists" -o Dir::Cache="$copy"'
        refresh = f"""\
copy=$(mktemp -d -p /var/tmp kbootstrap.XXXXXX)
trap 'rm -rf "$copy"' EXIT; trap 'exit 1' HUP INT PIPE TERM
chmod 755 "$copy"; cp -a {LISTS} "$copy/lists"
apt-get {options} update -qq --error-on=any"""
    else:
        options = ""
        refresh = f"""\
{WAIT_FOR_LOCK}patiently apt-get update -qq --error-on=any
mkdir -p {REFRESHED.rpartition("/")[0]}; touch {REFRESHED}"""
    return f"{refresh}\n{REPORT_INTERRUPTED}{query_script(options, security_only=security_only)}"


CLEAR_UPDATES = f"rm -rf {UPDATES}; mkdir -p {UPDATES}\n"


def download_script(updates: Iterable[Update]) -> str:
    """Return shell code that downloads updates from the host's sources into UPDATES."""
    wanted = " ".join(quote(f"{one.name}:{one.arch}={one.version}") for one in updates)
    return f"cd {UPDATES}; chown _apt . || :\napt-get download -qq {wanted}; chown -R root .\n"


def require_space_script() -> str:
    """Return shell code that fails unless there is space to install the files in UPDATES.

    apt checks only the space for downloads. dpkg unpacks a file next to its old version, and a kernel needs an initrd.
    """
    return f"""\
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
"""


def install_updates_script() -> str:
    """Return shell code that completes an interrupted installation, and installs the files in UPDATES.

    dpkg runs in its own session, so that it survives the loss of the SSH connection. Nothing is removed or downgraded.
    """
    options = " ".join((*_KEEP_CONFIGURATION, *NO_SOURCES, "-o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache="))
    return f"""\
{WAIT_FOR_LOCK}
export UCF_FORCE_CONFFOLD=1 APT_LISTCHANGES_FRONTEND=none APT_LISTBUGS_FRONTEND=none
detached() {{
  setsid --wait "$@" >{UPDATE_LOG} 2>&1 || {{ tail -n 30 {UPDATE_LOG} >&2; return 1; }}
}}
tell_of_conffiles() {{
  sed -n "s/^Configuration file '\\([^']*\\)'.*/\\1/p" {UPDATE_LOG} | while read -r file; do
    tell "kept the modified $file; the package's new version is $file.dpkg-dist"
  done
}}
mkdir -p {UPDATE_LOG.rpartition("/")[0]} {UPDATES}
patiently detached dpkg --configure -a {" ".join(_CONFIGURATION)} 2>/dev/null || :  # apt repairs the rest
tell_of_conffiles
patiently detached apt-get install -q -y --fix-broken --no-remove --mark-auto -o DPkg::Use-Pty=0 {options} \\
  $(find {UPDATES} -name '*.deb')
tell_of_conffiles
rm -rf {UPDATES}"""
