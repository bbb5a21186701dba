"""The keys on the disk of a host that left the cluster without a reset, and the rotation that ends them."""

from kbootstrap.errors import Advice
from kbootstrap.model.cluster import Host


def lost_keys_warning(host: Host | None) -> str:
    """Return the warning for a host; None stands for one whose roles are unknown."""
    held, ending = [], []
    if host is None or host.is_control_plane:
        keys = "the keys of all CAs, of service account tokens and of the Secrets' encryption"
        held, ending = [keys if host else f"its certificates and, on a control-plane host, {keys}"], ["all"]
    elif host.is_node:
        held, ending = ["the certificates of its kubelet and its network daemons"], ["ca"]
    if host and host.is_etcd:
        held.append("etcd's data, and a certificate with full access to etcd")
        ending.append("etcd-ca")
    others = "the passwords and TLS keys that the inventory gives this host"
    if not held:
        return f"its disk, unless it was wiped, holds {others}: change them"
    return Advice(
        f"its disk, unless it was wiped, holds {'; '.join(held)}. {{}} ends their use; also change {others}",
        ("rotate", ending[0] if len(ending) == 1 else "all"),
    )
