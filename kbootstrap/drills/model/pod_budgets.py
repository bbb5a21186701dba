"""The outages that a pod may see when a host or daemon fails, given the cluster's settings. Pure."""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass

from kbootstrap.components import failover
from kbootstrap.components.endpoint.health import node_interval
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.kinds import POD_API, POD_DNS, POD_SERVICE

LOCAL_DNS_SECONDS = 2
STEERING_SECONDS = 4
"""The time in which a node detects and bypasses a failed apiserver, once it checks it."""
APISERVER_LEASE_SECONDS = 25
"""An apiserver's lease on the `kubernetes` Service, 15 s, and the interval at which the others reconcile that."""
ELECTION_SECONDS = 15
"""The time beyond its lease until another controller-manager leads and has filled its caches."""
DEAD_CONNECTION_SECONDS = 45
"""The time in which client-go notices a dead HTTP/2 connection, unless one of kbootstrap's proxies aborts it."""
LIVENESS_SECONDS = 120
"""The time until a static pod is restarted: kubeadm's liveness probes fail eight times, each after up to 15 s."""
FAST_MARGIN, UPSTREAM_MARGIN = 2, 15
"""Seconds beyond the grace period and the node monitor's pass that notices its end: the grace period starts only with
the pass after the last renewal, and kube-proxy syncs once per second. Upstream promises no figure, so its margin is
generous."""


@dataclass(frozen=True, slots=True)
class FailoverSettings:
    """What a running cluster has. Durations are the controller-manager's, in seconds."""

    fast: bool
    local_dns: bool
    grace: float
    period: float
    lease: float
    backends: Mapping[str, Collection[str]]
    """The nodes of the pods that serve a probe."""


def pod_budgets(
    cluster: Cluster, settings: FailoverSettings, hosts: Collection[str], leader: str, *, stalls_watches: bool = False
) -> dict[str, float]:
    """Return the seconds for which each probe may fail if `hosts` do. `leader` leads the controller-manager, if known.

    `stalls_watches` is the drill's. A probe that loses all its backends has no budget.
    """
    scale = cluster.settings.timeouts.of_daemons
    control_plane = any(cluster.host(name).is_control_plane for name in hosts)
    unproxied = control_plane and (layout_of(cluster).tool or cluster.settings.endpoint.mode == "external")
    stale = DEAD_CONNECTION_SECONDS if unproxied and not settings.fast else 0
    if stalls_watches and layout_of(cluster).tool:
        stale = LIVENESS_SECONDS
    service = settings.grace + settings.period + (FAST_MARGIN if settings.fast else UPSTREAM_MARGIN) * scale + stale
    if leader in hosts or (control_plane and not leader):
        service += settings.lease + ELECTION_SECONDS * scale
    api = APISERVER_LEASE_SECONDS + UPSTREAM_MARGIN * scale + stale
    if settings.fast and failover.steers(cluster):
        api = STEERING_SECONDS * scale + node_interval(cluster)
    budgets = {
        POD_DNS: LOCAL_DNS_SECONDS * scale if settings.local_dns else service,
        POD_SERVICE: service,
        POD_API: api,
    }
    lost = [probe for probe, nodes in settings.backends.items() if nodes and {*nodes} <= {*hosts}]
    return {probe: seconds for probe, seconds in budgets.items() if probe not in lost}


def advice(cluster: Cluster, settings: FailoverSettings, failed: Collection[str]) -> Iterator[str]:
    """Yield what would shorten the outages of the `failed` probes."""
    if settings.fast or not {POD_DNS, POD_SERVICE, POD_API} & {*failed}:
        return
    if layout_of(cluster).supports("up"):
        yield "set `failover: {timing: fast}` in the inventory, and run `kbootstrap up`"
        return
    if POD_DNS in failed and not settings.local_dns:
        yield "run a DNS pod on every node, and set `trafficDistribution: PreferSameNode` on the DNS Service"
    if POD_SERVICE in failed:
        yield (
            f"lower --{failover.GRACE_FLAG} ({settings.grace:g} s) and the kubelets' {failover.LEASE_KEY},"
            " but only if the API's load balancer closes the connections to a failed apiserver"
        )
    if POD_API in failed:
        yield (
            "point KUBERNETES_SERVICE_HOST and KUBERNETES_SERVICE_PORT of important pods at the API's load balancer,"
            " and have that check /readyz and close the connections to an unready apiserver"
        )
