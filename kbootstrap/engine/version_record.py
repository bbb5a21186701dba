"""Each host records the kbootstrap version that last changed it, so that an older one does not undo its work."""

from kbootstrap import __version__
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.installed.runs import LastLines
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.versions import Version
from kbootstrap.shell import sh

PATH = f"{STATE_DIR}/version"
RECORDED_VERSION = LastLines(PATH, 1)
RECORD_VERSION = sh(
    t"grep -qsFx {__version__} {PATH} || {{ (umask 022; mkdir -p {STATE_DIR})"
    t" && echo {__version__} >{PATH}.new && sync {PATH}.new && mv {PATH}.new {PATH}; }}"
)


def require_not_newer(host: str, recorded: str) -> None:
    """Raise PreflightFailed if `recorded`, the kbootstrap version that last changed the host, is newer or malformed.

    Hosts that are new, or were last changed by 0.1.0, have no record.
    """
    recorded = recorded.strip()
    delete = f"delete {PATH} on every host and review `plan`"
    try:
        if not recorded or Version.parse(recorded) <= Version.parse(__version__):
            return
    except ValueError:
        raise PreflightFailed(
            f"{PATH} on {host} should hold the kbootstrap version that last changed it, but holds {recorded[:40]!r}",
            hint=f"if no kbootstrap newer than {__version__} has changed this cluster, {delete}",
        ) from None
    raise PreflightFailed(
        f"{host} was last changed by kbootstrap {recorded[:40]!r}, and this is {__version__}",
        hint=f"upgrade kbootstrap; to use this version anyway, {delete}",
    )
