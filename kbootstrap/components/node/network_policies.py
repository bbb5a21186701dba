"""kube-router, for the `network-policies` add-on: it enforces NetworkPolicies if the pod network does not.

Like kube-proxy, it is a systemd service, because it uses the host's iptables and ipset. Only its firewall is enabled.
When it stops, its rules remain in effect for existing pods, and the gate holds new ones.
"""

from kbootstrap.components.binaries import KUBE_ROUTER
from kbootstrap.components.certificates import kubeconfig, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.credentials import unpack, unpacked, unpacked_files, unpacker
from kbootstrap.components.node import policy_gate
from kbootstrap.components.node.other_networks import delete_chains
from kbootstrap.components.node.pods import KUBELET_UNIT
from kbootstrap.components.service import HTTP2_PING, NETWORK_SANDBOX, NODE_OOM_SCORE, Service, flags, unit_path
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.pki import paths
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

UNIT = "kube-router.service"
UNIT_FILE = PathState(unit_path(UNIT))
USER = "kube-router"
"""kube-router's user. Its RBAC permissions are in `rbac`."""
KUBECONFIG = paths.KUBERNETES / "kube-router.conf"
FILES = (KUBECONFIG, *unpacked_files(KUBECONFIG), *policy_gate.FILES)
MAX_SERVICE_CIDRS = 2
"""The maximum number of Service CIDRs that kube-router accepts."""

_CHAINS = "KUBE-ROUTER-|KUBE-POD-FW-|KUBE-NWPLCY-"
_SETS = "(inet6:)?KUBE-(SRC|DST)-"
_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

HAS_RULES = Succeeds(
    sh(
        t"[ ! -e {policy_gate.SYNCED} ] || [ -e {policy_gate.NO_POLICIES} ] ||"
        t" iptables -w -S FORWARD | grep -q KUBE-ROUTER-FORWARD"
    )
)
"""Fails if another program has flushed the rules since kube-router's last sync."""


def network_policies(ctx: HostContext) -> list[Step]:
    """Install kube-router if the add-on is enabled.

    Healthy when `curl http://127.0.0.1:20244/healthz` on the host returns OK.
    """
    cluster = ctx.cluster
    if not has_kube_router(cluster.settings.addons):
        return []
    network = cluster.settings.network
    arguments = flags(
        {
            "kubeconfig": unpacked(KUBECONFIG),
            "hostname-override": ctx.host.name,
            "run-firewall": True,
            "run-router": False,
            "run-service-proxy": False,
            "enable-cni": False,
            **({"enable-ipv6": True} if network.is_dual_stack else {}),
            # Traffic to these CIDRs is always allowed: policies apply to the pod behind the Service.
            "service-cluster-ip-range": (*network.service_cidrs, *network.former_services)[:MAX_SERVICE_CIDRS],
            "service-node-port-range": network.node_ports,
            "health-addr": "127.0.0.1",
            "health-port": ports.KUBE_ROUTER_HEALTH,
        },
        {},
    )
    service = Service(
        description="network policies of pods",
        documentation="https://www.kube-router.io/docs/",
        command=(str(KUBE_ROUTER.path()), *arguments),
        limit_nofile=cluster.settings.systemd.limit_nofile,
        before=(KUBELET_UNIT,),
        environment={"PATH": f"{policy_gate.PROGRAMS}:{_PATH}", **HTTP2_PING},
        before_start=(f"/bin/sh -c '{policy_gate.CLOSE}'", f"+{unpack(KUBECONFIG)}"),
        oom_score=NODE_OOM_SCORE,
        options={"RuntimeDirectory": policy_gate.RUNTIME.name, **NETWORK_SANDBOX},
    )
    return [
        *KUBE_ROUTER.deliver(ctx),
        KUBE_ROUTER.activate(ctx),
        kubeconfig(ctx, KUBECONFIG, nearest_api(ctx), USER),
        unpacker(),
        *policy_gate.install(ctx, unpacked_files(KUBECONFIG)[1]),
        *service.steps(UNIT, *KUBE_ROUTER.inputs(ctx), KUBECONFIG, *policy_gate.INPUTS),
    ]


def list_ipsets(names: str) -> Script:
    """Shell that prints the ipsets whose names start with the regular expression `names`."""
    return sh(t"{{ ! command -v ipset >/dev/null || ipset list -name; }} | grep -E '^({names})'")


def delete_ipsets(names: str) -> Script:
    """Shell that deletes the ipsets whose names start with `names`. No rule may still reference them."""
    return sh(t'{list_ipsets(names)} | while read -r name; do ipset destroy "$name"; done')


REMOVE_RULES = Command(
    "remove network policy rules",
    sh(
        t"! systemctl is-active --quiet {UNIT} || systemctl stop {UNIT}\n"
        t"{policy_gate.REMOVE}\n{delete_chains(_CHAINS)}\n{delete_ipsets(_SETS)}"
    ),
    unless=sh(t"[ ! -e {UNIT_FILE.path} ]"),
)
"""For a node that no longer runs kube-router."""
