"""Report daemons that hang, and those that were restarted for it."""

from collections.abc import Iterator

from kbootstrap.components.control_plane.kube_apiserver import UNIT as APISERVER
from kbootstrap.components.monitoring import watchdog
from kbootstrap.errors import Problem
from kbootstrap.facts.system.hangs import WINDOW_HOURS
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings

_SHARED = f"several hang: look for a common cause, such as an authorization webhook, in journalctl -u {APISERVER}"


def hung_units(status: Status, _: Settings) -> Iterator[Problem]:
    """Report daemons that hang now."""
    apiservers = [runtime.hangs.current.get(APISERVER) for runtime in status.host_runtimes.values()]
    for host, runtime in status.host_runtimes.items():
        for unit, how in runtime.hangs.current.items():
            what = f"{unit.removesuffix('.service')} hangs: it is {how}"
            is_shared = (unit, how) == (APISERVER, "unresponsive") and apiservers.count(how) > 1
            yield Problem.of(host, "unit-hung", what, _SHARED if is_shared else status.restart_advice(host, unit))


def past_hangs(status: Status) -> Iterator[Problem]:
    """Warn of daemons that a watchdog has restarted recently."""
    for host, runtime in status.host_runtimes.items():
        for unit, times in runtime.hangs.restarts.items():
            what = f"{unit.removesuffix('.service')} hung and was restarted at {times[-1]:%Y-%m-%d %H:%M:%S} UTC"
            what += f" ({len(times)} times in {WINDOW_HOURS} h)" if len(times) > 1 else ""
            until = f"--until=@{times[-1].timestamp() + 1:.0f}"
            advice = f"on the host: journalctl -u {unit} -u {watchdog.UNIT} {until} | tail -n 50"
            yield Problem.of(host, "unit-restarted", what, advice, warning=True)
