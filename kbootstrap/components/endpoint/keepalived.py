"""keepalived: one host holds the virtual IP, and another takes over within a second if it fails."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv6Address
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint import edge, fitness, nginx
from kbootstrap.components.endpoint.handover import drain_vips
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import NETWORK_SANDBOX, NODE_OOM_SCORE, Service, unit_path
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.network.vrrp import VirtualAddress, VrrpStates
from kbootstrap.facts.system.identity import HostIdentity, Identity, Interface
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.load_balancer import Lvs
from kbootstrap.render.renderer import render, render_file
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit, UnitAbsent

UNIT = "kube-endpoint-keepalived.service"
PROGRAM = "/usr/sbin/keepalived"
CONFIG = CONFIG_DIR / "keepalived.conf"
FIND_LINKS = LIBEXEC / "endpoint-interfaces"
CURRENT_LINKS = PurePosixPath("/run/kube-endpoint-keepalived-interfaces.conf")
ENDPOINT_VIP = VirtualAddress(CONFIG, "kube_endpoint")
VRRP_STATES = VrrpStates(UNIT)

TOP_PRIORITY = 254
"""The highest priority below that of an address owner. Before a takeover, a host waits (256 - priority) / 256 of the
interval (RFC 9568, 6.1): 2 ms with this priority, while 200 would add 55 ms to an outage."""

PRIORITY_STEP = 10
"""Maximum priority gap between hosts. It adds 10 ms of waiting, so that the next two do not both take the VIP."""
FULL_WEIGHT = 100
"""The weight of a real server that gets its normal share of connections."""
MASQUERADE = CONFIG_DIR / "lvs.nft"
MASQUERADE_TABLE = "kbootstrap-lvs"

PREEMPT_DELAY_SECONDS = 10
"""How long a preferred host must be healthy before it reclaims its VIP. Its proxies know the apiservers by then."""
SYNCED_PREEMPT_DELAY_SECONDS = 45
"""The preemption delay with connection sync. The holder syncs a connection when a packet arrives; on an idle one, that
is the reply to Nginx's keepalive after 30 s (nginx.NginxConfig)."""


@dataclass(frozen=True, slots=True)
class Link:
    """An interface that keepalived uses: its `variable` there, its present name, and the address that identifies it."""

    variable: str
    name: str
    address: IPv4Address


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
    track_files: Mapping[str, PurePosixPath]
    lvs: LvsConfig | None
    links: tuple[Link, ...] = ()
    current_links: PurePosixPath = CURRENT_LINKS
    scale: float = 1.0
    """The factor for `rt_microseconds`; at least 1."""
    rt_priority: int = 50
    rt_microseconds: int = 100_000
    preempt_delay: int = PREEMPT_DELAY_SECONDS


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
        after=(nginx.UNIT, edge.UNIT),
        before_start=(fitness.MAKE_DIRECTORIES, str(FIND_LINKS), *load_rules),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        type="notify",
        reload=(fitness.MAKE_DIRECTORIES, str(FIND_LINKS), *load_rules, "/bin/kill -HUP $MAINPID"),
        stop_seconds=10,
        oom_score=NODE_OOM_SCORE,
        options={"KillMode": "mixed", **NETWORK_SANDBOX},
    )
    return [
        *fitness.watch(ctx),
        *masquerade,
        File(FIND_LINKS, render_file("keepalived/interfaces.sh.j2", links=_links(ctx), output=CURRENT_LINKS), 0o755),
        service.file(UNIT),  # before the configuration, whose directories it creates
        File(CONFIG, render("keepalived/keepalived.conf.j2", _config(ctx))),
        *_unit_steps(ctx, (unit_path(UNIT), CONFIG, *(file.path for file in masquerade))),
        *fitness.commands(),
    ]


def _unit_steps(ctx: HostContext, inputs: tuple[PurePosixPath, ...]) -> list[Step]:
    """Reload keepalived, or restart it if the endpoint's VIP changes.

    On a reload, keepalived keeps the address of a renamed instance, even if another host holds it.
    """
    former = ctx.facts.get(ENDPOINT_VIP, None)
    if former is None or former == ctx.cluster.settings.endpoint.vip:
        return [Unit(UNIT, inputs, on_change="reload")]
    return [
        Command(f"hand {former} over", sh(t"{drain_vips([former])} || true"), unless=sh(t"false")),
        Unit(UNIT, inputs),
    ]


def _masquerade(cluster: Cluster, lvs: Lvs | None) -> list[File]:
    vip = cluster.settings.endpoint.vip
    if lvs is None or lvs.method != "nat" or vip is None:
        return []
    servers, port = tuple(host.address for host in cluster.control_planes), ports.PROXY_FOR_DIRECTORS
    rules = render_file("lvs/masquerade.nft.j2", vip=vip, servers=servers, port=port, table=MASQUERADE_TABLE)
    return [File(MASQUERADE, rules)]


def _config(ctx: HostContext) -> KeepalivedConfig:
    settings, holders = ctx.cluster.settings.keepalived, ctx.cluster.vip_hosts
    return KeepalivedConfig(
        holders="load balancers" if ctx.host.is_load_balancer else "control-plane hosts",
        host=ctx.host.name,
        address=ctx.host.address,
        peers=tuple(peer.address for peer in holders if peer != ctx.host),
        interface=_reference(ctx, _interface(ctx)),
        links=_links(ctx),
        advert_interval=settings.advert_interval,
        instances=tuple(_instances(ctx)),
        track_files=fitness.track_files(ctx.cluster, ctx.host),
        lvs=_lvs(ctx.cluster, ctx.cluster.lvs),
        preempt_delay=SYNCED_PREEMPT_DELAY_SECONDS
        if ctx.cluster.lvs and ctx.cluster.lvs.connection_sync
        else PREEMPT_DELAY_SECONDS,
        scale=ctx.cluster.settings.timeouts.of_daemons,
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
    wanted += [(name, instance.preferred) for name, instance in balancer.instances.items()]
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
            device=_reference(ctx, _device(ctx, vip)),
            preempts=preferred is not None,
            vip6=cluster.vips6.get(vip),
            scope="site" if ctx.host.is_node and not cluster.settings.has_kube_proxy else None,
        )


def interface_in_subnet(identity: HostIdentity, host: Host, vip: IPv4Address) -> Interface | None:
    """Return an interface whose subnet contains the VIP, preferably the one with the host's address; None if none.

    The VIP itself, which a holder has as a /32, is no subnet.
    """
    interfaces = [
        interface
        for interface in identity.interfaces
        if any(vip in address.network and address.ip != vip for address in interface.addresses)
    ]
    own = identity.interface_of(host.address)
    return own if own in interfaces else next(iter(interfaces), None)


def _links(ctx: HostContext) -> tuple[Link, ...]:
    """The interface with the host's address, and the others that hold a VIP, unless the inventory names one."""
    links = {(own := _interface(ctx)): Link("INTERFACE", own, ctx.host.address)}
    for vip in () if ctx.cluster.settings.keepalived.interface else ctx.cluster.vips:
        if (other := interface_in_subnet(ctx.facts[Identity()], ctx.host, vip)) and other.name not in links:
            address = next(address.ip for address in other.addresses if vip in address.network and address.ip != vip)
            links[other.name] = Link(f"DEVICE{len(links)}", other.name, address)
    return tuple(links.values())


def _reference(ctx: HostContext, name: str) -> str:
    """Return how keepalived.conf refers to an interface."""
    return next((f"${{{link.variable}}}" for link in _links(ctx) if link.name == name), name)


def _device(ctx: HostContext, vip: IPv4Address) -> str:
    interface = interface_in_subnet(ctx.facts[Identity()], ctx.host, vip)
    return ctx.cluster.settings.keepalived.interface or (interface.name if interface else _interface(ctx))


def _interface(ctx: HostContext) -> str:
    interface = ctx.facts[Identity()].interface_of(ctx.host.address)
    if interface is None:
        raise PreflightFailed(
            f"cannot configure keepalived: no interface of {ctx.host.name} has the address {ctx.host.address}",
            hint="correct the host's `address` in the inventory (SSH may use another one: `ssh_address`)",
        )
    return interface.name
