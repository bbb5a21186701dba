"""Whether a host is fit to hold a virtual IP: the files that keepalived tracks, and the units that write them.

A missing file means fit, so no failure of the agent can take a VIP from all hosts.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import PurePosixPath

from kbootstrap.agent.fitness.config import ALIVE, OTHERS, USEFUL, Config
from kbootstrap.agent.fitness.rules import rules_of
from kbootstrap.components.agent import Job
from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint import health
from kbootstrap.components.host.system import CONFIG_DIR, system_user
from kbootstrap.components.service import Service
from kbootstrap.model.cluster import Cluster, Host, has_application_proxy, has_proxy
from kbootstrap.model.reference import ports
from kbootstrap.pki import paths
from kbootstrap.steps.file import Absent
from kbootstrap.steps.step import Step

UNIT = "kube-endpoint-fitness.service"
USER = "kube-endpoint"
JOB = Job("fitness", CONFIG_DIR / "kube-endpoint-fitness.json")
DIRECTORY = PurePosixPath("/run/kube-endpoint-fitness")
ALIVE_SCRIPT = LIBEXEC / "endpoint-alive"
USEFUL_SCRIPT = LIBEXEC / "endpoint-useful"
MAKE_DIRECTORIES = f"/bin/mkdir -p {DIRECTORY} {health.DIRECTORY}"
"""keepalived ignores a file whose directory is missing when it starts, or is recreated."""

PROXY_RUNNING, EDGE_RUNNING = "proxy_running", "edge_running"
"""The checks that the units of the two proxies keep themselves, without the agent."""
PROXY_CHECKS = frozenset({ALIVE, PROXY_RUNNING, EDGE_RUNNING})

PROBED_WORKERS = 5
"""Workers to probe in addition to all control-plane hosts: enough to tell that this host is the isolated one."""
MIN_PROBED_HOSTS = 2


def watch(ctx: HostContext) -> list[Step]:
    """Run the agent's fitness checks. Its verdicts end with it."""
    options = {"User": USER, "RuntimeDirectory": DIRECTORY.name, "RuntimeDirectoryPreserve": "yes"}
    service = JOB.service(ctx.cluster, "Fitness of this host for the virtual IPs", options, "watch")
    verdicts = " ".join(str(DIRECTORY / name) for name in (ALIVE, USEFUL, OTHERS))
    return [
        *JOB.install(config_of(ctx.cluster, ctx.host)),
        system_user(USER, DIRECTORY),
        *replace(service, after_stop=(f"/bin/rm -f {verdicts}",)).steps(UNIT, JOB.config),
    ]


def commands() -> list[Step]:
    """Write the commands that check now. They replace scripts that keepalived ran up to kbootstrap 0.6."""
    return [JOB.script(ALIVE_SCRIPT, ALIVE), JOB.script(USEFUL_SCRIPT, USEFUL), Absent(LIBEXEC / "endpoint-others")]


def tracked(service: Service, check: str) -> Service:
    """Make a proxy's unit fail `check` from the moment it begins to stop, or exits, until it starts again."""
    file = health.DIRECTORY / check
    fail = f'-/bin/sh -c "mkdir -p {file.parent} && echo 1 >{file}.new && mv {file}.new {file}"'
    options = {"ExecStop": fail, **service.options}
    return replace(service, after_start=(f"/bin/rm -f {file}",), after_stop=(fail,), options=options)


def track_files(cluster: Cluster, host: Host) -> dict[str, PurePosixPath]:
    """Return the file of each of a host's checks."""
    files = {name: health.DIRECTORY / name for name in _proxies(cluster, host)}
    return files | {name: DIRECTORY / name for name in rules_of(config_of(cluster, host))}


def config_of(cluster: Cluster, host: Host) -> Config:
    """Return what the agent checks on a host that may hold a VIP."""
    probed = _probed_hosts(cluster, host)
    nodes = [node for node in probed if node.is_node]
    # The health port of kube-proxy, or of Cilium in its place, is plain HTTP: a connection is cheap and not logged.
    port = ports.KUBE_PROXY_HEALTH if cluster.settings.has_kube_proxy else ports.CILIUM_PEERS
    apiservers = (f"{node.address}:{cluster.apiserver_port}" for node in nodes if node.is_control_plane)
    members = (f"{member.address}:{ports.ETCD_CLIENT}" for member in probed if not member.is_node)
    return Config(
        directory=str(DIRECTORY),
        ca=str(paths.CA_CERTIFICATE),
        proxies=[f"127.0.0.1:{liveness}" for liveness in _proxies(cluster, host).values()],
        api="" if host.is_load_balancer else f"127.0.0.1:{cluster.settings.endpoint.port}",
        peers=[f"{node.address}:{port}" for node in nodes],
        fallbacks=[*apiservers, *(f"{node.address}:{ports.KUBELET}" for node in nodes), *members],
        scale=cluster.settings.timeouts.of_daemons,
    )


def _proxies(cluster: Cluster, host: Host) -> dict[str, int]:
    """The liveness ports of a host's proxies, by the check of their unit."""
    api = {PROXY_RUNNING: ports.PROXY_HEALTH} if has_proxy(cluster, host) else {}
    return api | ({EDGE_RUNNING: ports.EDGE_HEALTH} if has_application_proxy(cluster, host) else {})


def _probed_hosts(cluster: Cluster, host: Host) -> Sequence[Host]:
    """The hosts whose silence shows that a host is isolated. Each candidate for a VIP begins with another one.

    A control-plane host probes all etcd members too, so it is never isolated while its apiserver is ready. It probes
    nothing if it has the only member, if there is only one other host, or if no other could hold the VIP.
    """
    control_planes = [node for node in cluster.control_planes if node != host]
    hosts = control_planes + [node for node in cluster.nodes if not node.is_control_plane][:PROBED_WORKERS]
    if not host.is_load_balancer:
        hosts += [member for member in cluster.etcd_members if member != host and member not in hosts]
        if len(hosts) < MIN_PROBED_HOSTS or not control_planes or [*cluster.etcd_members] == [host]:
            return []
    rank = cluster.vip_hosts.index(host)
    return hosts[rank:] + hosts[:rank]
