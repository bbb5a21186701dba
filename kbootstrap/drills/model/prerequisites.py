"""Prerequisites of drills, checked against the inventory. Each function returns why it is not met, or None."""

from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster


def several_control_planes(cluster: Cluster) -> str | None:
    """Require a second control-plane host that can take over."""
    return None if len(cluster.control_planes) > 1 else _no_failover("control-plane host")


def quorum_to_spare(cluster: Cluster) -> str | None:
    """Require at least three etcd members, so that quorum survives the loss of one."""
    if len(cluster.etcd_members) >= 3:
        return None
    return f"etcd would lose quorum: {len(cluster.etcd_members)} etcd members cannot tolerate the loss of one"


def control_plane_to_spare(cluster: Cluster) -> str | None:
    """Require that the cluster can lose a control-plane host with its etcd member."""
    return several_control_planes(cluster) or quorum_to_spare(cluster)


def vip(cluster: Cluster) -> str | None:
    """Require a virtual IP on control-plane hosts or load balancers, and a second host that can take it over."""
    if not cluster.vip_hosts:
        return "the endpoint is not a virtual IP of the inventory's hosts"
    if not cluster.load_balancers:
        return several_control_planes(cluster)
    return None if len(cluster.load_balancers) > 1 else _no_failover("load balancer")


def holder_to_spare(cluster: Cluster) -> str | None:
    """Require that the cluster can lose the VIP holder and everything else that runs on it."""
    return vip(cluster) or (None if cluster.load_balancers else quorum_to_spare(cluster))


def proxied_vip(cluster: Cluster) -> str | None:
    """Require an Nginx on the VIP holder between the virtual IP and the apiservers."""
    if cluster.lvs is not None:
        return "LVS forwards to the API: requests do not pass through an Nginx on the VIP holder"
    return vip(cluster)


def real_servers(cluster: Cluster) -> str | None:
    """Require load balancers that forward by LVS to several control-plane hosts."""
    if cluster.lvs is None:
        return "no load balancer forwards to the API by LVS"
    return several_control_planes(cluster)


def applications(cluster: Cluster) -> str | None:
    """Require load balancers that serve applications by hostname, and a second one that can take over the VIP."""
    if not cluster.named_applications:
        return "no application in the inventory has a hostname on the load balancers"
    return vip(cluster)


def power(cluster: Cluster) -> str | None:
    """Require a way to power hosts off."""
    if cluster.settings.power.known:
        return None
    return "the inventory does not define how to power hosts off (power: {turn_off: …, turn_on: …}, or sysrq: true)"


def own_cluster(cluster: Cluster) -> str | None:
    """Require that kbootstrap manages the cluster, and so can add hosts and etcd members to it."""
    tool = layout_of(cluster).tool
    return f"it wipes an etcd member or a host, which only {tool} can add again" if tool else None


def several_workers(cluster: Cluster) -> str | None:
    """Require a second worker to which pods can be rescheduled."""
    workers = sum(host.is_worker for host in cluster.hosts)
    return None if workers > 1 else "there is no second worker to reschedule pods to"


def _no_failover(what: str) -> str:
    return f"there is only one {what}, so failover is impossible"
