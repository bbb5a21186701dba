"""The versions and configuration of a drill run that affect the length of outages."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.workflows.status.status import Status


def setting(cluster: Cluster, status: Status) -> dict[str, str]:
    """Return the settings as display text, by label."""
    settings = cluster.settings
    etcd = next((member.version for member in status.members.values() if member is not None), "unknown")
    values = {
        "Kubernetes": str(cluster.kubernetes),
        "etcd": etcd,
        "hosts": f"{len(cluster.control_planes)} control planes, {len(cluster.nodes)} nodes, "
        f"{len(cluster.etcd_members)} etcd members"
        + (f", {len(cluster.load_balancers)} load balancers" if cluster.load_balancers else ""),
        "endpoint": f"{settings.endpoint.mode}, {cluster.endpoint_host}:{settings.endpoint.port}",
        "etcd heartbeat, election": f"{settings.etcd.heartbeat_ms} ms, {settings.etcd.election_ms} ms",
        "apiserver shutdown delay": f"{settings.kube_apiserver.shutdown_delay_seconds} s",
        "kube-proxy": settings.kube_proxy.mode,
        "pod network": settings.network.cni,
    }
    if cluster.vip_hosts:
        values["VRRP interval"] = f"{settings.keepalived.advert_interval:g} s"
    if cluster.lvs is not None:
        values["LVS"] = f"{cluster.lvs.method}, {cluster.lvs.scheduler}"
    return values
