"""Compare the flags of kubeadm's daemons with its defaults, which kbootstrap's own flags replace."""

from collections.abc import Iterator
from contextlib import suppress
from fnmatch import fnmatchcase
from ipaddress import ip_network

from kbootstrap.layouts.setup import Flags
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.service_accounts import ISSUER_FLAG
from kbootstrap.model.values.families import comma_list

SECTIONS = {
    name: name.replace("-", "_") for name in ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
}
"""The inventory's section for each static pod."""

CLAIM_FLAG = "oidc-required-claim"
REPEATABLE = (ISSUER_FLAG, CLAIM_FLAG)
"""The flags whose several values an inventory can express."""

_PKI = "/etc/kubernetes/pki"
_CLIENT = "kubeconfig={conf} authentication-kubeconfig={conf} authorization-kubeconfig={conf}"
_FIXED = {
    "etcd": """
        data-dir=/var/lib/etcd initial-advertise-peer-urls=https://{address}:2380 advertise-client-urls=*https://{address}:2379*
        listen-peer-urls=* listen-client-urls=* name=* initial-cluster=* initial-cluster-state=* initial-cluster-token=*
        cert-file=* key-file=* trusted-ca-file=* peer-cert-file=* peer-key-file=* peer-trusted-ca-file=*
        client-cert-auth=true peer-client-cert-auth=true heartbeat-interval={heartbeat} election-timeout={election}
        quota-backend-bytes=* experimental-initial-corrupt-check=* experimental-watch-progress-notify-interval=*""",
    "kube-apiserver": f"""
        advertise-address={{address}} secure-port={{port}} service-cluster-ip-range={{services}}
        service-node-port-range={{node_ports}} etcd-servers=* encryption-provider-config=*
        etcd-cafile=* etcd-certfile=* etcd-keyfile=* {ISSUER_FLAG}=* {CLAIM_FLAG}=*
        client-ca-file={_PKI}/ca.crt tls-cert-file={_PKI}/apiserver.crt
        tls-private-key-file={_PKI}/apiserver.key service-account-key-file={_PKI}/sa.pub
        service-account-signing-key-file={_PKI}/sa.key kubelet-client-certificate={_PKI}/apiserver-kubelet-client.crt
        kubelet-client-key={_PKI}/apiserver-kubelet-client.key kubelet-certificate-authority={_PKI}/ca.crt
        requestheader-client-ca-file={_PKI}/front-proxy-ca.crt proxy-client-cert-file={_PKI}/front-proxy-client.crt
        proxy-client-key-file={_PKI}/front-proxy-client.key enable-bootstrap-token-auth=*""",
    "kube-controller-manager": f"""
        {_CLIENT.replace("{conf}", "/etc/kubernetes/controller-manager.conf")} client-ca-file={_PKI}/ca.crt
        root-ca-file={_PKI}/ca.crt cluster-signing-cert-file={_PKI}/ca.crt cluster-signing-key-file={_PKI}/ca.key
        requestheader-client-ca-file={_PKI}/front-proxy-ca.crt service-account-private-key-file={_PKI}/sa.key
        allocate-node-cidrs=* cluster-cidr={{pods}} service-cluster-ip-range={{services}}
        node-cidr-mask-size={{node_prefix}} node-cidr-mask-size-ipv4={{node_prefix}}""",
    "kube-scheduler": _CLIENT.replace("{conf}", "/etc/kubernetes/scheduler.conf"),
    "kubelet": """
        config=/var/lib/kubelet/config.yaml kubeconfig=/etc/kubernetes/kubelet.conf bootstrap-kubeconfig=*
        container-runtime-endpoint=*/run/containerd/containerd.sock pod-infra-container-image=*
        root-dir=/var/lib/kubelet hostname-override={name} node-ip={addresses} register-with-taints=*""",
}
"""The flags that kbootstrap sets itself, with a pattern of the values that it can take over."""
_DEFAULTS = {
    "etcd": """snapshot-count=10000 listen-metrics-urls=http://127.0.0.1:2381 feature-gates=InitialCorruptCheck=true
        watch-progress-notify-interval=5s""",
    "kube-apiserver": """allow-privileged=true authorization-mode=Node,RBAC enable-admission-plugins=NodeRestriction
        kubelet-preferred-address-types=InternalIP,ExternalIP,Hostname requestheader-allowed-names=front-proxy-client
        requestheader-extra-headers-prefix=X-Remote-Extra- requestheader-group-headers=X-Remote-Group
        requestheader-username-headers=X-Remote-User anonymous-auth=true bind-address={address}""",
    "kube-controller-manager": """bind-address=127.0.0.1 leader-elect=true use-service-account-credentials=true
        controllers=[*],bootstrapsigner,tokencleaner cluster-name={cluster}""",
    "kube-scheduler": "bind-address=127.0.0.1 leader-elect=true",
    "kubelet": "",
}
"""The flags that need no entry in the inventory while they have these values."""


def daemons_of(host: Host) -> list[str]:
    """Return the daemons whose flags are taken over on a host."""
    has = dict.fromkeys(SECTIONS, host.is_control_plane) | {"etcd": host.is_etcd, "kubelet": host.is_node}
    return [daemon for daemon in has if has[daemon]]


def _patterns(text: str, cluster: Cluster, host: Host) -> dict[str, str]:
    network, etcd = cluster.settings.network, cluster.settings.etcd
    filled = text.format(
        name=host.name,
        address=host.address,
        addresses=comma_list(cluster.node_addresses(host)),
        cluster=cluster.name,
        port=cluster.apiserver_port,
        pods=comma_list(network.pod_cidrs),
        services=comma_list(network.service_cidrs),
        heartbeat=etcd.heartbeat_ms,
        election=etcd.election_ms,
        **{key: getattr(network, key) for key in ("node_ports", "node_prefix")},
    )
    return dict(word.partition("=")[::2] for word in filled.split())


def extra_args(cluster: Cluster, host: Host, daemon: str, flags: Flags) -> dict[str, str]:
    """Return the flags of a daemon that the inventory must keep in `extra_args`."""
    fixed, defaults = (_patterns(table[daemon], cluster, host) for table in (_FIXED, _DEFAULTS))
    return {
        name: value
        for name, value in flags.items()
        if name not in fixed and not (name in defaults and fnmatchcase(value, defaults[name]))
    }


def unsupported_flags(cluster: Cluster, host: Host, daemon: str, flags: Flags) -> Iterator[str]:
    """Yield each flag that selects other data, keys or addresses than kbootstrap's would."""
    fixed = _patterns(_FIXED[daemon], cluster, host)
    for name, value in flags.items():
        if name in fixed and not fnmatchcase(_normalized(value), fixed[name]):
            yield f"{daemon} has --{name}={value}, and would get {fixed[name].strip('*')}"


def _normalized(value: str) -> str:
    """Return CIDRs without host bits, and a directory without its final slash."""
    with suppress(ValueError):
        if "/" in value:
            return comma_list([ip_network(cidr, strict=False) for cidr in value.split(",")])
    return value.removesuffix("/")
