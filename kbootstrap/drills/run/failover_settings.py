"""Read from a running cluster what determines its pods' outages, and when its nodes last became Ready."""

from collections.abc import Mapping, Sequence
from typing import Any

from kbootstrap.components import failover
from kbootstrap.components.control_plane.kube_controller_manager import UNIT
from kbootstrap.drills.model.context import DrillContext
from kbootstrap.drills.model.pod_budgets import FailoverSettings
from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.kube.requests import ApiRequest, fetch
from kbootstrap.layouts.kubeadm import FUNCTIONS
from kbootstrap.model.values.units import duration_seconds
from kbootstrap.probes.application import ALL_PODS, is_probe_pod
from kbootstrap.probes.kinds import POD_DNS, POD_SERVICE
from kbootstrap.probes.replicas import is_ready
from kbootstrap.shell import sh

_DEFAULTS = {
    failover.GRACE_FLAG: failover.UPSTREAM_GRACE_SECONDS,
    "node-monitor-period": 5,
    "leader-elect-lease-duration": 15,
}
_DNS = "/api/v1/namespaces/kube-system/{}?labelSelector=k8s-app%3Dkube-dns"

SCRIPT = sh(t"""{FUNCTIONS}
process=/proc/$(systemctl show --property=MainPID --value {UNIT})
[ -e "$process/comm" ] || process=$(processes kube-controller-manager | head -n 1)
[ -n "$process" ] || exit 1
for flag in {[*_DEFAULTS]}; do echo "$flag=$(option "$process" "$flag")"; done
[ ! -e {failover.MARKER.path} ] || echo fast=yes
""")


def read_settings(ctx: DrillContext) -> FailoverSettings:
    """Read the settings from the controller-manager's process and the API. Raises KbootstrapError."""
    output = ctx.api().run_script(SCRIPT).require("cannot read the flags of the controller-manager").text
    values = dict(line.split("=", 1) for line in output.splitlines())
    grace, period, lease = (duration_seconds(values[flag]) or default for flag, default in _DEFAULTS.items())
    services, dns, pods = _lists(ctx, *map(_DNS.format, ("services", "pods")), ALL_PODS)
    serving = {POD_DNS: dns, POD_SERVICE: [*filter(is_probe_pod, pods)]}
    backends = {name: {pod["spec"]["nodeName"] for pod in some if is_ready(pod)} for name, some in serving.items()}
    prefers_local = any(service["spec"].get("trafficDistribution") == "PreferSameNode" for service in services)
    local_dns = prefers_local and all(node.name in backends[POD_DNS] for node in ctx.cluster.nodes)
    return FailoverSettings("fast" in values, local_dns, grace, period, lease, backends)


def read_transitions(ctx: DrillContext) -> dict[str, str]:
    """Return when each node's Ready condition last changed. Raises KbootstrapError."""
    return {
        node["metadata"]["name"]: condition["lastTransitionTime"]
        for node in _lists(ctx, NODES)[0]
        for condition in node["status"].get("conditions", ())
        if condition["type"] == "Ready"
    }


def _lists(ctx: DrillContext, *paths: str) -> list[Sequence[Mapping[str, Any]]]:
    return [fetch(ctx.api(), ApiRequest(path), f"the API does not list {path}").items for path in paths]
