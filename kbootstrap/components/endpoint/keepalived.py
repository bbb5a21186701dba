"""keepalived: one host holds the virtual IP, and another takes over within a second if it fails."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint.handover import drain_vips
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import NETWORK_SANDBOX, NODE_OOM_SCORE, Service, unit_path
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.network.vrrp import VirtualAddress, VrrpStates
from kbootstrap.facts.system.identity import HostIdentity, Identity, Interface
from kbootstrap.model.cluster import Cluster, Host, has_application_proxy, has_proxy
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.load_balancer import Lvs
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render, render_file
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit, UnitAbsent

UNIT = "kube-endpoint-keepalived.service"
PROGRAM = "/usr/sbin/keepalived"
CONFIG = CONFIG_DIR / "keepalived.conf"
ENDPOINT_VIP = VirtualAddress(CONFIG, "kube_endpoint")
VRRP_STATES = VrrpStates(UNIT)
ALIVE_CHECK = "proxy_alive"
ALIVE_SCRIPT = LIBEXEC / "endpoint-alive"
USEFUL_SCRIPT = LIBEXEC / "endpoint-useful"
OTHERS_SCRIPT = LIBEXEC / "endpoint-others"

TOP_PRIORITY = 254
"""The highest priority below that of an address owner. Before a takeover, a host waits (256 - priority) / 256 of the
interval (RFC 9568, 6.1): 2 ms with this priority, while 200 would add 55 ms to an outage."""

PRIORITY_STEP = 10
"""Maximum priority gap between hosts. It adds 10 ms of waiting, so that the next two do not both take the VIP."""
FULL_WEIGHT = 100
"""The weight of a real server that gets its normal share of connections."""
MASQUERADE = CONFIG_DIR / "lvs.nft"
MASQUERADE_TABLE = "kbootstrap-lvs"

PROBED_WORKERS = 5
"""Workers to probe in addition to all control-plane hosts: enough to tell that this host is the isolated one."""
MIN_PROBED_NODES = 2
ALIVE_SECONDS = 1
"""Timeout of a local proxy's liveness check, before scaling."""
USEFUL_SECONDS = 5
"""Timeout for a ready apiserver to respond through the local proxy, before scaling."""

PREEMPT_DELAY_SECONDS = 10
"""How long a preferred host must be healthy before it reclaims its VIP. Its proxies know the apiservers by then."""
SYNCED_PREEMPT_DELAY_SECONDS = 45
"""The preemption delay with connection sync. The holder syncs a connection when a packet arrives; on an idle one, that
is the reply to Nginx's keepalive after 30 s (nginx.NginxConfig)."""


@dataclass(frozen=True, slots=True)
class VrrpInstance:
    """A VRRP instance for one virtual IP. With `preempts`, a recovered host of higher priority takes the VIP back.

    `device` holds the VIP. VRRP always uses the interface with the host's address, and keepalived tracks both.
    """

    name: str
    vip: IPv4Address
    router_id: int
    priority: int
    device: str
    preempts: bool = False
    vip6: IPv6Address | None = None
    """Moves with `vip`. The advertisements are IPv4, and do not list it."""
    scope: str | None = None
    """The scope of `vip`, if not global. Cilium masquerades with an interface's lowest address of the widest scope
    (`SortedAddresses`). If that were a VIP, connections to Services would break when it moves."""


@dataclass(frozen=True, slots=True)
class LvsConfig:
    """keepalived's settings for the IPVS virtual server in front of the Kubernetes API.

    Each real server's proxy is checked for a ready apiserver every second. After two failures, the server is removed
    from the table within 4 s, and its open connections are closed.
    """

    method: str
    scheduler: str
    persistence: int
    sync_id: int | None
    port: int
    servers: tuple[IPv4Address, ...]
    server_port: int
    timeout: int
    """Timeout in seconds of the check; longer if the inventory scales timeouts."""
    health_port: int = ports.PROXY_FOR_DIRECTORS
    weight: int = FULL_WEIGHT


@dataclass(frozen=True, slots=True)
class TrackingScript:
    """A keepalived tracking script: its command, its interval and timeout in seconds, and its fall and rise counts."""

    name: str
    why: str
    command: str
    interval: int
    timeout: int
    fall: int
    rise: int


@dataclass(frozen=True, slots=True)
class KeepalivedConfig:
    """Template variables of keepalived.conf, for VRRP between the hosts that may hold the virtual IPs.

    keepalived tracks the local proxies, not an apiserver: every proxy reaches every apiserver. It runs with real-time
    priority, because a stalled holder counts as dead after three intervals. The kernel kills it after `rt_microseconds`
    without a system call.
    """

    holders: str
    host: str
    address: IPv4Address
    peers: tuple[IPv4Address, ...]
    interface: str
    advert_interval: float
    instances: tuple[VrrpInstance, ...]
    scripts: tuple[TrackingScript, ...]
    lvs: "LvsConfig | None"
    script_group: str
    scale: float = 1.0
    """The factor for `rt_microseconds`; at least 1."""
    rt_priority: int = 50
    rt_microseconds: int = 100_000
    preempt_delay: int = PREEMPT_DELAY_SECONDS


@dataclass(frozen=True, slots=True)
class _Alive:
    """Input of keepalived's liveness check of the local proxies. `timeout` is per check, in seconds."""

    ports: tuple[int, ...]
    timeout: int


@dataclass(frozen=True, slots=True)
class _Useful:
    port: int
    ca: PurePosixPath
    timeout: int


@dataclass(frozen=True, slots=True)
class _Others:
    """Template variables of keepalived's network isolation check. It probes other hosts' kube-proxies (`proxies`),
    apiservers and kubelets (`daemons`). `rank` is this host's index among the hosts that may hold the VIP.

    `again` is the probe interval (twice per second while the script runs), `greeting` the timeout of one probe, and
    `timeout` the timeout for probing all targets. Their sum, 1.5 s, is the longest that an isolated host keeps the
    VIP; a response takes a millisecond. A check that takes longer than `slow_microseconds` means that the host is too
    busy to check. A `scale` above 1 multiplies all times but `again`. Each `rank` probes different targets.
    """

    proxies: tuple[str, ...]
    daemons: tuple[str, ...]
    rank: int = 0
    scale: float = 1.0
    again: float = 0.5
    greeting: float = 0.3
    timeout: float = 0.7
    slow_microseconds: int = 2_000_000


def keepalived(ctx: HostContext) -> list[Step]:
    """Install keepalived on a host that may hold a virtual IP, and remove it from one that no longer does.

    Healthy when exactly one host has each VIP (`ip address show to VIP/32`).
    """
    if ctx.host not in ctx.cluster.vip_hosts:
        return [UnitAbsent(UNIT)] if ctx.cluster.vip_hosts else []
    lvs = ctx.cluster.lvs
    only_vrrp = ("--vrrp",) if lvs is None else ("--checkers_pid=/run/kube-endpoint-keepalived-checkers.pid",)
    masquerade = _masquerade(ctx.cluster, lvs)
    load_rules = tuple(f"/usr/sbin/nft --file {file.path}" for file in masquerade)
    service = Service(
        description="Holder of the Kubernetes API's virtual IP",
        documentation="man:keepalived(8)",
        command=(
            PROGRAM,
            "--dont-fork",
            *only_vrrp,
            f"--use-file={CONFIG}",
            "--pid=/run/kube-endpoint-keepalived.pid",
            "--vrrp_pid=/run/kube-endpoint-keepalived-vrrp.pid",
        ),
        before_start=load_rules,
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        type="notify",
        # No configuration test first: keepalived 2.2 kills itself during the test if scripts run as another user.
        reload=(*load_rules, "/bin/kill -HUP $MAINPID"),
        stop_seconds=10,
        oom_score=NODE_OOM_SCORE,
        options={"KillMode": "mixed", **NETWORK_SANDBOX},
    )
    alive = _Alive(_liveness_ports(ctx), ceil(ALIVE_SECONDS * ctx.cluster.settings.timeouts.of_daemons))
    others = _others(ctx)
    return [
        File(ALIVE_SCRIPT, render("keepalived/alive.sh.j2", alive), 0o755),
        File(USEFUL_SCRIPT, _readiness_script(ctx), 0o755),
        File(OTHERS_SCRIPT, render("keepalived/others.sh.j2", others), 0o755) if others else Absent(OTHERS_SCRIPT),
        File(CONFIG, render("keepalived/keepalived.conf.j2", _config(ctx))),
        *masquerade,
        service.file(UNIT),
        *_unit_steps(ctx, (unit_path(UNIT), CONFIG, *(file.path for file in masquerade))),
    ]


def _unit_steps(ctx: HostContext, inputs: tuple[PurePosixPath, ...]) -> list[Step]:
    """Reload keepalived, or restart it if the endpoint's VIP changes.

    On a reload, keepalived keeps the address of a renamed instance, even if another host holds it.
    """
    former = ctx.facts.get(ENDPOINT_VIP, None)
    if former is None or former == ctx.cluster.settings.endpoint.vip:
        return [Unit(UNIT, inputs, on_change="reload")]
    return [Command(f"hand {former} over", f"{drain_vips([former])} || true", unless="false"), Unit(UNIT, inputs)]


def _liveness_ports(ctx: HostContext) -> tuple[int, ...]:
    """The liveness ports of the host's own proxies."""
    api = (ports.PROXY_HEALTH,) if has_proxy(ctx.cluster, ctx.host) else ()
    return (*api, ports.EDGE_HEALTH) if has_application_proxy(ctx.cluster, ctx.host) else api


def _masquerade(cluster: Cluster, lvs: Lvs | None) -> list[File]:
    vip = cluster.settings.endpoint.vip
    if lvs is None or lvs.method != "nat" or vip is None:
        return []
    servers, port = tuple(host.address for host in cluster.control_planes), ports.PROXY_FOR_DIRECTORS
    rules = render_file("lvs/masquerade.nft.j2", vip=vip, servers=servers, port=port, table=MASQUERADE_TABLE)
    return [File(MASQUERADE, rules)]


def _readiness_script(ctx: HostContext) -> bytes:
    """Render the script that checks whether the host is isolated from its backends.

    On a control-plane host, a ready apiserver must respond. A load balancer also serves applications, which work
    without an apiserver, so there a response from any host of the cluster is enough.
    """
    if ctx.host.is_load_balancer:
        return render("keepalived/others.sh.j2", _probe_targets(ctx, ctx.cluster.nodes))
    port = ctx.cluster.settings.endpoint.port
    timeout = ceil(USEFUL_SECONDS * ctx.cluster.settings.timeouts.of_daemons)
    return render("keepalived/useful.sh.j2", _Useful(port, paths.CA_CERTIFICATE, timeout))


def _others(ctx: HostContext) -> _Others | None:
    """The input of a control-plane host's network isolation check. Load balancers use `_readiness_script` instead.

    None if there is only one other node, whose silence proves nothing, or if no other host could hold the VIP.
    """
    nodes = [node for node in ctx.cluster.nodes if node != ctx.host]
    if ctx.host.is_load_balancer or len(nodes) < MIN_PROBED_NODES or not any(node.is_control_plane for node in nodes):
        return None
    return _probe_targets(ctx, nodes)


def _probe_targets(ctx: HostContext, nodes: Sequence[Host]) -> _Others:
    control_planes = [node.address for node in nodes if node.is_control_plane]
    workers = [node.address for node in nodes if not node.is_control_plane]
    probed = (*control_planes, *workers[:PROBED_WORKERS])
    # The health port of kube-proxy, or of Cilium in its place, is plain HTTP: a connection is cheap and not logged.
    # A kube-proxy listens only once it has reached the API, possibly through the VIP; a kubelet listens regardless.
    apiservers = (f"{address}:{ctx.cluster.apiserver_port}" for address in control_planes)
    kubelets = (f"{address}:{ports.KUBELET}" for address in probed)
    health = ports.KUBE_PROXY_HEALTH if ctx.cluster.settings.has_kube_proxy else ports.CILIUM_PEERS
    return _Others(
        proxies=tuple(f"{address}:{health}" for address in probed),
        daemons=(*apiservers, *kubelets),
        rank=ctx.cluster.vip_hosts.index(ctx.host),
        scale=ctx.cluster.settings.timeouts.of_daemons,
    )


def _config(ctx: HostContext) -> KeepalivedConfig:
    settings, holders = ctx.cluster.settings.keepalived, ctx.cluster.vip_hosts
    return KeepalivedConfig(
        holders="load balancers" if ctx.host.is_load_balancer else "control-plane hosts",
        host=ctx.host.name,
        address=ctx.host.address,
        peers=tuple(peer.address for peer in holders if peer != ctx.host),
        interface=_interface(ctx),
        advert_interval=settings.advert_interval,
        instances=tuple(_instances(ctx)),
        scripts=tuple(_tracking_scripts(ctx)),
        lvs=_lvs(ctx.cluster, ctx.cluster.lvs),
        script_group=ctx.distro.nobody_group,
        preempt_delay=SYNCED_PREEMPT_DELAY_SECONDS
        if ctx.cluster.lvs and ctx.cluster.lvs.connection_sync
        else PREEMPT_DELAY_SECONDS,
        scale=ctx.cluster.settings.timeouts.of_daemons,
    )


def _tracking_scripts(ctx: HostContext) -> Iterator[TrackingScript]:
    """The health checks that keepalived tracks on this host: local proxy liveness and network isolation.

    One-second intervals are scaled for slow hosts: an emulated load balancer spent half its time starting the scripts.
    """
    scale = ctx.cluster.settings.timeouts.of_daemons
    seconds = ceil(scale)
    if _liveness_ports(ctx):
        why = "The local proxy is gone: give the VIP up at once. Slow is not gone."
        yield TrackingScript(ALIVE_CHECK, why, f"{ALIVE_SCRIPT} {seconds}", seconds, ceil(4 * scale), fall=1, rise=2)
    if ctx.host.is_load_balancer:
        why = "No host of the cluster answers: this one is cut off, perhaps in one direction only."
        yield TrackingScript(
            "proxy_useful", why, f"{USEFUL_SCRIPT} {seconds}", seconds, ceil(10 * scale), fall=1, rise=2
        )
    else:
        why = "The local proxy reaches no apiserver that is ready: this host may be cut off."
        yield TrackingScript("proxy_useful", why, str(USEFUL_SCRIPT), 2, ceil(6 * scale), fall=2, rise=1)
    if _others(ctx):
        why = (
            "No other host answers: this one is cut off, perhaps in one direction only, and another must have the VIP."
        )
        yield TrackingScript(
            "others_answer", why, f"{OTHERS_SCRIPT} {seconds}", seconds, ceil(10 * scale), fall=1, rise=2
        )


def _lvs(cluster: Cluster, lvs: Lvs | None) -> LvsConfig | None:
    if lvs is None:
        return None
    port = cluster.settings.endpoint.port
    return LvsConfig(
        method=lvs.method,
        scheduler=lvs.scheduler,
        persistence=lvs.persistence_seconds,
        sync_id=cluster.router_ids[0] if lvs.connection_sync else None,
        port=port,
        servers=tuple(host.address for host in cluster.control_planes),
        server_port=ports.PROXY_FOR_DIRECTORS if lvs.method == "nat" else port,
        timeout=ceil(cluster.settings.timeouts.of_daemons),
    )


def _instances(ctx: HostContext) -> Iterator[VrrpInstance]:
    """One VRRP instance per VIP, the API's first. Each favors a different host, unless the inventory prefers one."""
    cluster, holders = ctx.cluster, ctx.cluster.vip_hosts
    balancer = cluster.settings.load_balancer
    step = min(PRIORITY_STEP, TOP_PRIORITY // len(holders))
    wanted = [] if cluster.settings.endpoint.vip is None else [("endpoint", balancer.preferred)]
    wanted += [(name, one.preferred) for name, one in balancer.instances.items()]
    wanted += [(f"former_{int(vip):08x}", balancer.preferred) for vip in cluster.settings.endpoint.former_vips]
    for number, (vip, identifier, (name, preferred)) in enumerate(
        zip(cluster.vips, cluster.router_ids, wanted, strict=True)
    ):
        first = next((rank for rank, host in enumerate(holders) if host.name == preferred), number % len(holders))
        yield VrrpInstance(
            name=f"kube_{name.replace('-', '_')}",
            vip=vip,
            router_id=identifier,
            priority=TOP_PRIORITY - step * ((holders.index(ctx.host) - first) % len(holders)),
            device=_device(ctx, vip),
            preempts=preferred is not None,
            vip6=cluster.vips6.get(vip),
            scope="site" if ctx.host.is_node and not cluster.settings.has_kube_proxy else None,
        )


def interface_in_subnet(identity: HostIdentity, host: Host, vip: IPv4Address) -> Interface | None:
    """Return an interface whose subnet contains the VIP, preferably the one with the host's address; None if none.

    The VIP itself, which a holder has as a /32, is no subnet.
    """
    found = [
        interface
        for interface in identity.interfaces
        if any(vip in address.network and address.ip != vip for address in interface.addresses)
    ]
    own = identity.interface_of(host.address)
    return own if own in found else next(iter(found), None)


def _device(ctx: HostContext, vip: IPv4Address) -> str:
    found = interface_in_subnet(ctx.facts[Identity()], ctx.host, vip)
    return ctx.cluster.settings.keepalived.interface or (found.name if found else _interface(ctx))


def _interface(ctx: HostContext) -> str:
    interface = ctx.facts[Identity()].interface_of(ctx.host.address)
    if interface is None:
        raise PreflightFailed(
            f"cannot configure keepalived: no interface of {ctx.host.name} has the address {ctx.host.address}",
            hint="correct the host's `address` in the inventory (SSH may use another one: `ssh_address`)",
        )
    return interface.name
