"""The component that sends a host's metrics and logs."""

from kbootstrap.components.context import HostContext
from kbootstrap.components.monitoring import logs, metrics
from kbootstrap.components.reporting import CERTIFICATE, KEY, SECRETS, client_certificate, secrets_file
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.steps.file import Absent, Directory
from kbootstrap.steps.step import Step


def monitoring_agents(ctx: HostContext) -> list[Step]:
    """Install the agents that send the host's metrics and logs. `cleanup` removes those of disabled add-ons.

    Healthy when `kubectl get services -n monitoring` and `-n logs` have pods behind them.
    """
    senders = {metrics.ADDON: metrics.metrics, logs.ADDON: logs.journal}
    wanted = [sender for addon, sender in senders.items() if settings_of(ctx.cluster.settings.addons, addon)]
    if not wanted:
        return [Absent(CERTIFICATE), Absent(KEY), Absent(SECRETS)]
    credentials = (client_certificate(ctx), Directory(SECRETS.parent), secrets_file(ctx))
    return [*credentials, *(step for sender in wanted for step in sender(ctx))]
