"""The gate that isolates a pod from its first packet. agent/policies keeps it current; it begins closed.

It is closed on a node where no pod has run since the boot, unless the node last saw a cluster without policies.
"""

import shlex
from pathlib import PurePosixPath

from kbootstrap.agent.policies.config import Config
from kbootstrap.agent.policies.gate import FAMILIES, TABLE, gate
from kbootstrap.checks import endpoints
from kbootstrap.components.agent import Job
from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.certificates import nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.node.other_networks import BRIDGE, delete_tables
from kbootstrap.components.node.pods import KUBELET_UNIT
from kbootstrap.facts.kubernetes.policies import POLICIES
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.pki import paths
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Directory, SharedFile
from kbootstrap.steps.step import Step

JOB = Job("policies", CONFIG_DIR / "kube-router.json")
PROGRAMS = LIBEXEC / "kube-router"
"""The first directory in kube-router's PATH."""
_RESTORES = tuple(PROGRAMS / f"{family}tables-restore" for family in FAMILIES)
INPUTS = (JOB.config, *_RESTORES)
"""The files whose change needs a new sync."""
SYNCED = PurePosixPath(endpoints.KUBE_ROUTER_SYNCED)
RUNTIME = SYNCED.parent
NO_POLICIES = STATE_DIR / "no-policies"
_CLOSED = CONFIG_DIR / "policies.nft"
FILES = (JOB.config, PROGRAMS, NO_POLICIES, _CLOSED)

_STAYS = sh(t"[ -e {NO_POLICIES} ] || [ -e /sys/class/net/{BRIDGE} ]")
CLOSE = sh(t"{_STAYS} || nft -f {_CLOSED}")
"""Shell for the boot."""
REMOVE = delete_tables(TABLE)


def policy_gate(ctx: HostContext) -> list[Step]:
    """Close the gate of a new node, whose first pods may start before kube-router."""
    if not (ctx.host.is_node and has_kube_router(ctx.cluster.settings.addons)):
        return []
    is_done = sh(t"{_STAYS} || systemctl is-active --quiet {KUBELET_UNIT} || nft list table {FAMILIES[0]} {TABLE}")
    return [_closed(ctx.cluster), Command("hold new pods until their policies apply", CLOSE, is_done, shown=False)]


def install(ctx: HostContext, client: PurePosixPath) -> list[Step]:
    """Write what kube-router's unit runs. `client` has its certificate and key."""
    cluster, url = ctx.cluster, f"https://{nearest_api(ctx)}{POLICIES}?watch=true"
    watch = shlex.split(f"{CURL} --fail --no-buffer --cacert {paths.CA_CERTIFICATE} --cert {client} {url}")
    scale = cluster.settings.timeouts.of_daemons
    config = Config(BRIDGE, _pod_cidrs(cluster), str(RUNTIME), str(NO_POLICIES), watch, scale)
    return [
        _closed(cluster),
        *JOB.install(config),
        Directory(PROGRAMS),
        *(JOB.script(path, path.name, preamble=Script("PATH=${PATH#*:}\n")) for path in _RESTORES),
    ]


def _closed(cluster: Cluster) -> Step:
    rules = "".join(gate(family, BRIDGE, _pod_cidrs(cluster)) for family in FAMILIES)
    return SharedFile(_CLOSED, f"# Written by kbootstrap: the gate until kube-router's first sync.\n{rules}".encode())


def _pod_cidrs(cluster: Cluster) -> list[str]:
    network = cluster.settings.network
    return [str(cidr) for cidr in (*network.pod_cidrs, *network.former_pods)]
