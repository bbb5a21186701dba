"""kube-proxy: makes Services reachable, on every node."""

from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import KUBE_PROXY
from kbootstrap.components.certificates import kubeconfig, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.credentials import unpack, unpacked, unpacked_files, unpacker
from kbootstrap.components.node.flannel import cluster_cidr
from kbootstrap.components.node.other_networks import delete_tables
from kbootstrap.components.objects import deep_merge, yaml_file
from kbootstrap.components.service import HTTP2_PING, NETWORK_SANDBOX, NODE_OOM_SCORE, Service, unit_path
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.addons import address_pools
from kbootstrap.model.values.families import comma_list
from kbootstrap.pki import paths
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit

UNIT = "kube-proxy.service"
DIRECTORY = PurePosixPath("/var/lib/kube-proxy")
CONFIG = DIRECTORY / "config.yaml"
KUBECONFIG = paths.KUBERNETES / "kube-proxy.conf"
IPVS_LINK = "kube-ipvs0"
"""The interface that holds all Service addresses in ipvs mode."""
USER = "system:kube-proxy"
"""Bound to system:node-proxier by the apiserver itself."""


def kube_proxy(ctx: HostContext) -> list[Step]:
    """Install kube-proxy, unless the pod network replaces it. Its binary is delivered by `node_binaries`.

    Healthy when `curl http://127.0.0.1:10256/healthz` on the host returns 200.
    """
    settings = ctx.cluster.settings
    credentials = kubeconfig(ctx, KUBECONFIG, nearest_api(ctx), USER)
    if not settings.has_kube_proxy:
        return [credentials]  # `status` lists the DNS pods with it
    service = Service(
        description="Kubernetes service proxy",
        documentation="https://kubernetes.io/docs/reference/command-line-tools-reference/kube-proxy/",
        command=(str(KUBE_PROXY.path()), f"--config={CONFIG}"),
        limit_nofile=settings.systemd.limit_nofile,
        environment=HTTP2_PING,
        before_start=(f"+{unpack(KUBECONFIG)}",),
        oom_score=NODE_OOM_SCORE,
        options=NETWORK_SANDBOX,
    )
    return [
        KUBE_PROXY.activate(ctx),
        credentials,
        unpacker(),
        Directory(DIRECTORY),
        File(CONFIG, yaml_file(deep_merge(_config(ctx), settings.kube_proxy.config))),
        *service.steps(UNIT, *KUBE_PROXY.inputs(ctx), CONFIG, KUBECONFIG),
        *([_remove_ipvs()] if settings.kube_proxy.mode == "iptables" else []),
    ]


def uninstall() -> list[Step]:
    """Remove kube-proxy and its rules from a node on which the pod network forwards Services."""
    return [
        Command(
            "remove kube-proxy's rules",
            sh(
                t"! systemctl is-active --quiet {UNIT} || systemctl stop {UNIT}\n"
                # It also fails if the kernel lacks IPVS, after it has removed the other rules.
                t"{KUBE_PROXY.path()} --cleanup >/dev/null 2>&1 || true\n{delete_tables('kube-proxy')}"
            ),
            unless=sh(t"[ ! -e {unit_path(UNIT)} ]"),
        ),
        RetiredUnit(unit_path(UNIT), (DIRECTORY, KUBE_PROXY.current.parent, *unpacked_files(KUBECONFIG))),
    ]


def _remove_ipvs() -> Step:
    """Clean up after ipvs mode. kube-proxy does this itself only in nftables mode (platformCleanup)."""
    return Command(
        "remove leftovers of kube-proxy's ipvs mode",
        sh(t"ipvsadm --clear\nip link delete {IPVS_LINK}"),
        unless=sh(t"[ ! -e /sys/class/net/{IPVS_LINK} ]"),
    )


def _config(ctx: HostContext) -> dict[str, Any]:
    settings = ctx.cluster.settings
    pods = settings.network.pod_cidrs
    return {
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "clientConnection": {"kubeconfig": str(unpacked(KUBECONFIG))},
        "hostnameOverride": ctx.host.name,
        "mode": settings.kube_proxy.mode,
        **({"clusterCIDR": comma_list((cluster_cidr(ctx), *pods[1:]))} if pods else {}),
        # Includes the VIP. By default, nftables mode serves NodePorts only on the node's primary address.
        "nodePortAddresses": ["0.0.0.0/0", *(["::/0"] if settings.network.is_dual_stack else [])],
        # In ipvs mode every node has the addresses of all Services, and would answer ARP in place of MetalLB.
        **(
            {"ipvs": {"strictARP": True}}
            if settings.kube_proxy.mode == "ipvs" and address_pools(settings.addons)
            else {}
        ),
        "metricsBindAddress": f"127.0.0.1:{ports.KUBE_PROXY_METRICS}",
        "healthzBindAddress": f"0.0.0.0:{ports.KUBE_PROXY_HEALTH}",
    }
