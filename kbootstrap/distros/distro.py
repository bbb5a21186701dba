"""The interface of a family of distributions, and the shell code that package managers share."""

from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping, Sequence

from kbootstrap.facts.system.updates import Update, Updates
from kbootstrap.resources import plain_script
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.timeouts import scaled

LOCK_WAIT = 600
"""Seconds to wait for other package manager runs. The upgrades after a machine's first boot can take this long."""
_RETRY_SECONDS = 5

UPDATE_LOG = "/run/kbootstrap/updates.log"
"""The package manager's output. It is in memory, so that it can report a full disk."""

DETACHED = sh(t"""\
detached() {{
  setsid --wait "$@" >{UPDATE_LOG} 2>&1 || {{ tail -n 30 {UPDATE_LOG} >&2; return 1; }}
}}
mkdir -p {UPDATE_LOG.rpartition("/")[0]}
""")
"""Shell function that runs a command in its own session, so that it survives the loss of the SSH connection."""


class Distro(ABC):
    """A family of distributions: its names and paths, and POSIX shell code for its package manager.

    Components use Debian's package names. Scripts that change a host run with `set -eu`, and can call `tell`.
    """

    ids: tuple[str, ...]
    """A host belongs to the family if one of these is its ID, or in its ID_LIKE (os-release(5))."""
    oldest: Mapping[str, tuple[int, ...]]
    """The oldest supported release, by ID."""
    supported: str
    """The same, for messages."""
    experimental: bool = False
    """Whether the family is tested only with a stand-in."""

    package_manager: str
    """The command that takes `install NAME` and `remove NAME`."""
    repair_command: str
    """The first thing to try on a host with broken packages."""
    renamed: Mapping[str, str] = frozendict()
    """The family's names for Debian's packages, where they differ."""
    base_packages: tuple[str, ...] = ()
    """What every host needs, and every Debian host has anyway."""
    takes_debs: bool = False
    """Whether the control machine can supply packages, from its own sources or from a bundle."""

    nginx_user: str
    """The user of nginx's workers, and its group. It identifies connections that come from a proxy."""
    nginx_stream_module: str
    has_selinux: bool = False
    has_network_manager: bool = False
    has_needrestart: bool = False
    conflicting_units: Mapping[str, str] = frozendict()
    """Units that are known to break Kubernetes, each with what it does."""

    list_packages: Script
    """Prints `NAME VERSION` for each fully installed package."""
    probe_sources: Script
    """Prints something if the host can use its package sources. It changes nothing."""
    pending_updates: Script
    """Prints the updates for `parse_updates`, and the age of the package lists, without refreshing them."""
    wait_until_idle: Script
    """Waits for other package manager runs, such as the one that a killed `patch` has left running.

    It fails only if they do not end: broken packages are repaired later.
    """
    clear_updates: Script
    """Deletes downloaded updates."""

    def package_names(self, debian_names: Iterable[str]) -> tuple[str, ...]:
        """Return the family's names for Debian's packages, sorted."""
        return tuple(sorted({self.renamed.get(name, name) for name in debian_names}))

    def install_hint(self, *debian_names: str) -> str:
        """Return the advice to install packages by hand."""
        return f"on the host: {self.package_manager} install {' '.join(self.package_names(debian_names))}"

    def install_modules_script(self) -> Script | None:
        """Return shell code that installs the kernel modules that images leave out; None if they come with a kernel."""
        return None

    @abstractmethod
    def install_script(self, names: Sequence[str]) -> Script:
        """Return shell code that installs packages from the host's sources, and removes none."""

    @abstractmethod
    def remove_script(self, list_file: str) -> Script:
        """Return shell code that removes the packages named in a file, but none that other software needs."""

    @abstractmethod
    def find_updates_script(self, *, security_only: bool, dry_run: bool) -> Script:
        """Return shell code that refreshes the package lists, and prints the updates for `parse_updates`.

        It fails if any source cannot be read. A dry run refreshes a temporary copy of the lists.
        """

    @abstractmethod
    def download_script(self, updates: Sequence[Update]) -> Script:
        """Return shell code that downloads updates from the host's sources."""

    @abstractmethod
    def require_space_script(self, updates: Sequence[Update]) -> Script:
        """Return shell code that fails unless there is space to install the downloaded updates."""

    @abstractmethod
    def install_updates_script(self, updates: Updates) -> Script:
        """Return shell code that completes an interrupted installation, and installs the downloaded updates."""


def wait_for_lock(manager: str, *messages: str) -> Script:
    """Return the shell function `patiently`, which runs a command again while it fails with one of `messages`.

    It names the lock's holder if the error does, and otherwise the `manager`.
    """
    locked = joined((sh(t'*"{message}"*') for message in messages), " | ")
    is_locked = sh(t"is_locked() {{ case $1 in {locked}) ;; *) return 1 ;; esac; }}")
    patiently = plain_script(__package__, "lock", lock_manager=manager, lock_pause=_RETRY_SECONDS)
    return sh(t"lock_wait={scaled(LOCK_WAIT)}\n{is_locked}\n{patiently}")
