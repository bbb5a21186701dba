"""kube-controller-manager: one on every control-plane host; the lease holder is active."""

from kbootstrap.components.binaries import CONTROLLER_MANAGER, KUBECTL, LIBEXEC
from kbootstrap.components.certificates import kubeconfig, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.controllers import client_flags
from kbootstrap.components.control_plane.kube_apiserver import UNIT as APISERVER_UNIT
from kbootstrap.components.control_plane.pki import has_bundle
from kbootstrap.components.credentials import unpack, unpacked, unpacker
from kbootstrap.components.failover import GRACE_FLAG, node_timing, own_grace_seconds
from kbootstrap.components.flag_files import flag_files
from kbootstrap.components.service import (
    CRITICAL_POD_OOM_SCORE,
    HTTP2_PING,
    PRIVATE,
    STRICT_SANDBOX,
    Service,
    flags,
    unit_path,
)
from kbootstrap.components.shell.scripts import install_script
from kbootstrap.components.tls import TLS_FLAGS
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.model.cluster import has_proxy
from kbootstrap.model.sections.network import Network
from kbootstrap.model.values.families import comma_list
from kbootstrap.pki import paths
from kbootstrap.steps.file import Absent
from kbootstrap.steps.step import Step

UNIT = "kube-controller-manager.service"
KUBECONFIG = paths.KUBERNETES / "controller-manager.conf"
USER = "system:kube-controller-manager"
FLAGS = UnitFlags(unit_path(UNIT))
RELEASE_SCRIPT = LIBEXEC / "release-controller-manager-lease"
ALLOCATE_CIDRS_FLAG = "allocate-node-cidrs"
"""The flag that assigns each new node a pod subnet. With it, the daemon exits if a node's subnet is in another CIDR."""


def kube_controller_manager(ctx: HostContext) -> list[Step]:
    """Install the controller-manager. Like the kubelet, it reaches the API through a proxy to any ready apiserver.

    All apiservers are upgraded before it and rolled back after it, so none is older than it. When it used only the
    local apiserver, each restart of that one increased client-go's backoff (up to a minute), and it marked healthy
    nodes as dead.

    Its lease is released when it exits, as the scheduler does by itself, so another instance takes over at its next
    attempt instead of at lease expiry. (The equivalent feature gate is alpha in 1.36.)

    Healthy when `curl -k https://127.0.0.1:10257/healthz` on the host returns ok and the kube-system lease is renewed.
    """
    return [
        CONTROLLER_MANAGER.activate(ctx),
        kubeconfig(ctx, KUBECONFIG, _api(ctx), USER),
        unpacker(),
        *install_script(RELEASE_SCRIPT, kubectl=KUBECTL.path(), kubeconfig=KUBECONFIG),
        *flag_files(ctx, "kube_controller_manager").around(_service(ctx, _transitional_grace(ctx))),
        *([] if has_bundle(ctx) else [Absent(paths.CA_SIGNER)]),
    ]


def node_monitor(ctx: HostContext) -> list[Step]:
    """Restart the controller-manager with a shorter grace period, once every kubelet renews its lease often enough.

    Healthy when `systemctl cat kube-controller-manager` shows the new node-monitor-grace-period.
    """
    return _service(ctx, _grace(ctx)) if ctx.limit is None and _transitional_grace(ctx) != _grace(ctx) else []


def _api(ctx: HostContext) -> str:
    """`host:port` of the API, by the workers' path: while they cannot renew their leases, it cannot mark them dead."""
    if all(has_proxy(ctx.cluster, node) for node in ctx.cluster.nodes):
        return nearest_api(ctx)
    return ctx.cluster.api_server_for(ctx.host)


def _grace(ctx: HostContext) -> int | None:
    """The seconds of silence after which a node is NotReady; None for upstream's default."""
    timing = node_timing(ctx.cluster) if ctx.fast_failover else None
    return timing.grace_seconds if timing else None


def _transitional_grace(ctx: HostContext) -> int | None:
    """The longer of the wanted and the installed grace period."""
    wanted, installed = _grace(ctx), ctx.facts.get(FLAGS, {})
    if wanted is None or not installed or own_grace_seconds(ctx.cluster):
        return wanted
    seconds = installed.get(GRACE_FLAG, ("",))[-1].removesuffix("s")
    return max(wanted, int(seconds)) if seconds.isdecimal() else None


def _service(ctx: HostContext, grace: int | None) -> list[Step]:
    settings = ctx.cluster.settings
    service = Service(
        description="Kubernetes controller manager",
        documentation="https://kubernetes.io/docs/reference/command-line-tools-reference/kube-controller-manager/",
        command=(str(CONTROLLER_MANAGER.path()), *_arguments(ctx, grace)),
        limit_nofile=settings.systemd.limit_nofile,
        after=(APISERVER_UNIT,),
        environment=HTTP2_PING,
        after_stop=(f"-{RELEASE_SCRIPT}",),
        before_start=(f"+{unpack(KUBECONFIG)}",),
        oom_score=CRITICAL_POD_OOM_SCORE,
        mode=PRIVATE,
        options=STRICT_SANDBOX,
    )
    inputs = (
        *CONTROLLER_MANAGER.inputs(ctx),
        KUBECONFIG,
        paths.CA_CERTIFICATE,
        paths.CA_KEY,
        paths.FRONT_PROXY_CA_CERTIFICATE,
        paths.SERVICE_ACCOUNT_PRIVATE,
    )
    return service.steps(UNIT, *inputs, *flag_files(ctx, "kube_controller_manager").paths)


def _cidr_flags(network: Network) -> dict[str, object]:
    cidr: dict[str, object] = {"cluster-cidr": comma_list(network.pod_cidrs)} if network.pod_cidrs else {}
    if not network.allocate_node_cidrs:
        return cidr
    masks = {"node-cidr-mask-size-ipv4": network.node_prefix, "node-cidr-mask-size-ipv6": network.node_prefix6}
    return {
        ALLOCATE_CIDRS_FLAG: not network.former_pods,
        **cidr,
        **(masks if network.is_dual_stack else {"node-cidr-mask-size": network.node_prefix}),
    }


def _arguments(ctx: HostContext, grace: int | None) -> tuple[str, ...]:
    cluster = ctx.cluster
    network = cluster.settings.network
    return flags(
        {
            **client_flags(unpacked(KUBECONFIG)),
            "use-service-account-credentials": True,
            "cluster-name": cluster.name,
            **_cidr_flags(network),
            "service-cluster-ip-range": comma_list(network.service_cidrs),
            "client-ca-file": paths.CA_CERTIFICATE,
            "root-ca-file": paths.CA_CERTIFICATE,
            "requestheader-client-ca-file": paths.FRONT_PROXY_CA_CERTIFICATE,
            "cluster-signing-cert-file": paths.CA_SIGNER if has_bundle(ctx) else paths.CA_CERTIFICATE,
            "cluster-signing-key-file": paths.CA_KEY,
            "service-account-private-key-file": paths.SERVICE_ACCOUNT_PRIVATE,
            **({GRACE_FLAG: f"{grace}s", "node-monitor-period": "1s"} if grace else {}),
            **TLS_FLAGS,
            "profiling": False,
        },
        cluster.settings.kube_controller_manager.extra_args,
    )
