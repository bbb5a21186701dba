"""The updates that a host's package manager would install. This module reads apt; steps/apt.py changes it."""

import re
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact, scaled

LISTS = "/var/lib/apt/lists"
REFRESHED = "/var/lib/apt/periodic/update-success-stamp"
"""Touched after a successful refresh of the lists, also by Ubuntu. Lists that were current keep their own times."""

MAX_LIST_AGE = 3 * 24 * 3600
"""Seconds after which package lists are too old to say that a host needs no update."""

QUERY_SECONDS = 5
"""How long `status` waits for apt, which usually needs a second."""

DPKG_STATUS = "dpkg-query --status"
"""Prints the package database, including the changes that a killed dpkg has left in its journal."""

_INSTALL = re.compile(r"^Inst (\S+) (?:\[(\S+)\] )?\((\S+) .*?\[([\w-]+)\]\)", re.MULTILINE)

_QUERY = """\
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
if {security_only}; then
  held=$(printf '%s\\n' $held | grep -xF "$fixes" || :)
  simulate install $(printf '%s\\n' $installed | grep -xF "$fixes" || :)
fi
printf '%s\\n' "$plan" | grep '^Inst ' ||
  section 'will be upgraded' | tr -d '()' | awk '{{ print "Inst", $1, "[" $2 "] (" $4, "[unknown])" }}'
echo security $fixes
echo held $held
"""
"""An update fixes a vulnerability if any newer version is in a security suite: a later one may have superseded it."""

REPORT_INTERRUPTED = """\
if dpkg-query --show --showformat='${db:Status-Abbrev}\\n' | grep -q '^.[HUFWt]\\|^..R'; then echo interrupted; fi
"""
"""Shell code that tells `parse_updates` of an unfinished installation."""


@dataclass(frozen=True, slots=True)
class Update:
    """A package to install. `installed` is empty for a new package, such as a kernel that an update depends on."""

    name: str
    arch: str
    installed: str
    version: str
    security: bool


@dataclass(frozen=True, slots=True)
class Updates:
    """The pending updates of a host. They are unknown if there is an `error`."""

    packages: tuple[Update, ...] = ()
    held: tuple[str, ...] = ()
    """Packages with an update that apt keeps back: on hold, phased, or in need of another package's removal."""
    interrupted: bool = False
    """Whether an installation is unfinished."""
    list_age: int | None = None
    """Seconds since the host refreshed its package lists; None if that is unknown, or this run has refreshed them."""
    error: str = ""

    @property
    def has_old_lists(self) -> bool:
        """Whether there may be updates that the package lists do not have yet."""
        return (self.list_age or 0) > MAX_LIST_AGE

    @property
    def is_due(self) -> bool:
        """Whether there is anything to install."""
        return bool(self.packages) or self.interrupted


def query_script(options: str = "", *, security_only: bool = False, quick: bool = False) -> str:
    """Return shell code that prints the updates for `parse_updates`, from the current lists. `options` are apt's.

    A `quick` query omits new packages and architectures, since a simulation costs 20 ms for each package.
    """
    mode = "--print-uris" if quick else "--simulate"
    return _QUERY.format(options=options, mode=mode, security_only=str(security_only).lower())


def parse_updates(text: str) -> Updates:
    """Parse the output of `query_script`."""
    lines = text.splitlines()
    values = {key: rest.split() for key, _, rest in (line.partition(" ") for line in lines)}
    errors = "\n".join(line.removeprefix("error ") for line in lines if line.startswith("error "))
    return Updates(
        packages=tuple(
            Update(name.partition(":")[0], arch, installed, version, name in values.get("security", ()))
            for name, installed, version, arch in _INSTALL.findall(text)
        ),
        held=tuple(values.get("held", ())),
        interrupted="interrupted" in values,
        list_age=int(values["age"][0]) if "age" in values else None,
        error=errors or ("" if "held" in values else "apt did not respond in time"),
    )


@dataclass(frozen=True, slots=True)
class PendingUpdates(CommandFact[Updates]):
    """The updates in the host's package lists, and the age of these lists. They are not refreshed."""

    concurrent = True

    @property
    def command(self) -> str:
        return f"""\
lists=$(find {LISTS} -maxdepth 1 -name '*_Packages*')
[ -n "$lists" ] || {{ echo 'error no package lists'; exit; }}
refreshed=$(stat --format=%Z $lists {LISTS}/*Release {REFRESHED} | sort -n | tail -n 1)
echo "age $(($(date +%s) - refreshed))"
{REPORT_INTERRUPTED}
timeout {scaled(QUERY_SECONDS)} sh <<'END_OF_QUERY'
{query_script("-o Dir::Cache::pkgcache=", quick=True)}
END_OF_QUERY"""

    def value(self, output: bytes) -> Updates:
        return parse_updates(output.decode(errors="replace"))
