"""The alert that a drill expects. With the add-on `monitoring`, the fault lasts until the alert fires."""

import json
import time
from dataclasses import dataclass, field, replace

from kbootstrap.components.monitoring.metrics import ADDON
from kbootstrap.components.store_auth import bearer, mounted_token
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.drill import Condition, Drill, Rule
from kbootstrap.drills.model.measure import met_within
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import known_addons, settings_of
from kbootstrap.shell import sh

HOST_SILENT, ETCD_UNAVAILABLE = "HostSilent", "EtcdUnavailable"

BUDGET_SECONDS = 60.0
ALERT_TIMEOUT = 75.0
POLL_SECONDS = 1.0

_PODS = f"/api/v1/namespaces/{ADDON}/pods?labelSelector=app.kubernetes.io%2Fname%3D{ADDON}"


def with_alert(alert: str, drill: Drill) -> Drill:
    """Return a copy of the drill that also requires `alert` to fire in time, in clusters that can raise it."""
    what = f"the alert {alert}"

    def is_expected(cluster: Cluster) -> bool:
        """Whether the alert must fire: not without monitoring, nor for a SysRq crash, which may end unnoticed."""
        is_brief = drill.cuts_power and cluster.settings.power.turn_off is None
        return settings_of(cluster.settings.addons, ADDON) is not None and not is_brief

    def budget(cluster: Cluster) -> tuple[Rule, ...]:
        return (*drill.budget(cluster), *([met_within(what, BUDGET_SECONDS)] if is_expected(cluster) else []))

    def awaits(cluster: Cluster) -> tuple[Condition, ...]:
        poller = _AlertPoller(alert)
        waiting = Condition(what, ALERT_TIMEOUT, poller.fired, prepare=poller.prepare)
        return (*drill.conditions(cluster), *([waiting] if is_expected(cluster) else []))

    return replace(drill, alert=alert, budget=budget, conditions=awaits)


@dataclass(slots=True)
class _AlertPoller:
    """A poller that queries each Alertmanager from its own node, which needs neither the API nor the network."""

    alert: str
    pods: dict[str, tuple[str, str]] = field(default_factory=dict)
    """The address and UID of the Alertmanager pods, by node."""
    earlier: set[str] = field(default_factory=set)
    polled: float = 0.0

    def prepare(self, ctx: DrillContext) -> None:
        """Record the Alertmanager pods' addresses, and the alerts that were firing before the fault."""
        pods = ctx.try_list(_PODS, retry=True)
        self.pods = {
            pod["spec"]["nodeName"]: (pod["status"]["podIP"], pod["metadata"]["uid"])
            for pod in pods
            if pod["status"].get("podIP")
        }
        self.earlier = self._firing(ctx)

    def fired(self, ctx: DrillContext) -> str | None:
        """Return a description of the alert once it fires for this fault, and None until then."""
        if time.monotonic() - self.polled < POLL_SECONDS:
            return None
        self.polled = time.monotonic()
        return f"Alertmanager has the alert {self.alert}" if self._firing(ctx) - self.earlier else None

    def _firing(self, ctx: DrillContext) -> set[str]:
        """Return the labels and start time of each alert of this name that concerns a target host, or no host."""
        port = known_addons()[ADDON].pages["silences"].port
        # A pod on a partitioned host could not send notifications.
        cut_off = ctx.targets if self.alert == HOST_SILENT else ()
        alerts = set()
        for node, (address, uid) in self.pods.items():
            if node in cut_off or node not in ctx.connections:
                continue
            url = f"http://{address}:{port}/api/v2/alerts?filter=alertname%3D{self.alert}"
            header = sh(t"sed 's/^/Authorization: {bearer('')}/' {mounted_token(uid)}")  # the token stays on the node
            query = sh(t"{header} | {CURL} --max-time 2 --header @- {url}")
            try:
                response = json.loads(ctx.try_run(ctx.connections[node], query) or "")
            except ValueError:
                continue
            for alert in response if isinstance(response, list) else ():
                if alert["labels"].get("instance") in (None, *ctx.targets):
                    alerts.add(json.dumps([alert["labels"], alert["startsAt"]], sort_keys=True))
        return alerts
