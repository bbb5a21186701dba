"""The component that sends a host's metrics and logs."""

from kbootstrap.components.monitoring import logs, metrics
from kbootstrap.components.reporting import CERTIFICATE, KEY, identity
from kbootstrap.components.site import Site
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.steps.file import Absent
from kbootstrap.steps.step import Step


def units(cluster: Cluster) -> tuple[str, ...]:
    """The units that run on every host for the enabled add-ons."""
    addons = cluster.settings.addons
    return (
        *(metrics.UNITS if settings_of(addons, metrics.ADDON) else ()),
        *((logs.UNIT,) if settings_of(addons, logs.ADDON) else ()),
    )


def reports(site: Site) -> list[Step]:
    """Install the senders of metrics and logs. `retired-ways` removes the senders of disabled add-ons.

    Healthy when `kubectl get services -n monitoring` and `-n logs` have pods behind them.
    """
    wanted = units(site.cluster)
    if not wanted:
        return [Absent(CERTIFICATE), Absent(KEY)]
    return [
        identity(site),
        *(metrics.metrics(site) if metrics.AGENT_UNIT in wanted else ()),
        *(logs.journal(site) if logs.UNIT in wanted else ()),
    ]
