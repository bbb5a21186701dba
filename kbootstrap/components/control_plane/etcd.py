"""etcd: one member under systemd, with a separate CA."""

from ipaddress import IPv4Address
from pathlib import PurePosixPath

from kbootstrap.components.binaries import ETCD, LIBEXEC, LOCAL_BIN
from kbootstrap.components.certificates import certificate, key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import system_user
from kbootstrap.components.service import CRITICAL_POD_OOM_SCORE, PRIVATE, STRICT_SANDBOX, Service, flags, unit_path
from kbootstrap.components.wrapper import wrapper
from kbootstrap.errors import Advice
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference import ports
from kbootstrap.model.versions import Version
from kbootstrap.pki import paths
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import sh
from kbootstrap.steps.effects import Stops
from kbootstrap.steps.file import Directory, File, Link
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

UNIT = "etcd.service"

STOPS = frozenset({Stops(UNIT)})
"""The effects of a change that takes the host's member out of service."""
USER = "etcd"
DATA = PurePosixPath("/var/lib/etcd")
MEMBER_MARKER = STATE_DIR / "etcd-member"
"""Marker file: this host has been a member. Remove it too when deleting the data on purpose."""
INITIAL_CLUSTER = PurePosixPath("/etc/etcd/initial-cluster.env")
GUARD = LIBEXEC / "etcd-guard"
STATUS = OWN.etcd_status

CLIENT_PORT = ports.ETCD_CLIENT
PEER_PORT = ports.ETCD_PEER
SNAPSHOT_ENTRIES = 1000
"""Log entries between snapshots, which record the membership. With etcd's default of 10,000, a member of a young
cluster replays its log from the start, while etcd 3.6 records the membership from the end of the log. After
`node replace` and two starts, it would expect the removed host and never contact the new one."""

SERVER = paths.ETCD_CA_CERTIFICATE.with_name("server")
PEER = paths.ETCD_CA_CERTIFICATE.with_name("peer")
HEALTH_CLIENT = paths.ETCD_CA_CERTIFICATE.with_name("healthcheck-client")

CREDENTIALS = PurePosixPath("/run/etcd")
"""etcd's copies of its certificates and keys: the CIS benchmark wants root to own the PKI, and etcd not to run as root.
Unlike systemd's credentials, they can be replaced while etcd runs. It reads them at every handshake."""
COPY_CREDENTIALS = sh(
    t"/usr/bin/install --owner={USER} --group={USER} --mode=0400 --target-directory={CREDENTIALS} "
) + sh(t"{[path for stem in (SERVER, PEER) for path in key_pair(stem)]}")

_GUARD = r"""#!/bin/sh
# Written by kbootstrap: refuses to start a member that has lost its data.
# With its old identity and an empty log it could help to elect a leader that lacks acknowledged writes.
if [ -e {marker} ] && [ ! -d {data}/member ]; then
  echo "this host was an etcd member, and {data} has no data any more: where the inventory is," \
    "\`kbootstrap node replace {name}\` takes the lost member out and this host in again" >&2
  exit 1
fi
"""
"""An input of the unit: any change of this text restarts every member of every cluster."""

LOOPBACK = IPv4Address("127.0.0.1")

FEATURE_GATES = Version(3, 6, 0)
"""The first etcd with feature gates; 3.7 drops the flags that they replace."""

MIN_DISK_BYTES = 128 * 2**20
"""Two segments of etcd's WAL: etcd preallocates each one, and exits if it cannot."""

STOP_SECONDS = 60
"""A leader hands over in 0.06 s (measured) and stops writing; the rest is a margin for slow disks."""


def etcd(ctx: HostContext) -> list[Step]:
    """Install an etcd member and its certificates.

    `initial-cluster` lists all members of a new cluster. The step does not wait for the unit to be ready, because that
    needs a quorum and thus other hosts. Healthy when `etcdctl endpoint health` succeeds on the host.
    """
    etcdctl_environment = {
        "ETCDCTL_ENDPOINTS": f"https://{LOOPBACK}:{CLIENT_PORT}",
        "ETCDCTL_CACERT": str(paths.ETCD_CA_CERTIFICATE),
        "ETCDCTL_CERT": f"{HEALTH_CLIENT}.crt",
        "ETCDCTL_KEY": f"{HEALTH_CLIENT}.key",
    }
    return [
        *ETCD.deliver(ctx),
        ETCD.activate(ctx),
        system_user(USER, DATA),
        Directory(DATA, 0o700, USER, USER),
        Directory(INITIAL_CLUSTER.parent),
        File(INITIAL_CLUSTER, initial_cluster(ctx.cluster)),
        File(GUARD, _GUARD.format(name=ctx.host.name, marker=MEMBER_MARKER, data=DATA).encode(), 0o755),
        *_certificates(ctx),
        wrapper(ETCD.path("etcdctl"), etcdctl_environment),
        Link(LOCAL_BIN / "etcdutl", str(ETCD.path("etcdutl")), may_be_taken=True),
        *_service(ctx),
    ]


def initial_cluster(cluster: Cluster) -> bytes:
    """Render etcd's initial-cluster.env for a new cluster. See joining.py for members added later."""
    members = tuple(f"{member.name}={peer_url(member)}" for member in cluster.etcd_members)
    return render_file("etcd/initial-cluster.env.j2", members=members, state="new", token=cluster.name)


def _certificates(ctx: HostContext) -> list[Step]:
    host, ca = ctx.host, ctx.pki.etcd
    names, addresses = (host.name, "localhost"), (host.address, LOOPBACK)
    both = CertificateSpec(host.name, names=names, addresses=addresses, server=True, client=True)
    return [
        certificate(ctx, SERVER, ca, both),
        certificate(ctx, PEER, ca, both),
        certificate(ctx, HEALTH_CLIENT, ca, CertificateSpec("kube-etcd-healthcheck-client", client=True)),
    ]


def _service(ctx: HostContext) -> list[Step]:
    service = Service(
        description="etcd",
        documentation="https://etcd.io/docs/",
        command=(str(ETCD.path()), *_arguments(ctx)),
        limit_nofile=ctx.cluster.settings.systemd.limit_nofile,
        type="notify",
        environment=ctx.cluster.settings.etcd.environment,
        environment_file=INITIAL_CLUSTER,
        before_start=(str(GUARD), f"+{COPY_CREDENTIALS}"),
        after_start=(f"+/usr/bin/touch {MEMBER_MARKER}",),
        start_seconds=0,  # no timeout: it is ready only with a quorum, however late the other hosts are
        stop_seconds=STOP_SECONDS,
        oom_score=CRITICAL_POD_OOM_SCORE,
        mode=PRIVATE,
        options={
            "User": USER,
            "Group": USER,
            "ReadWritePaths": str(DATA),
            "RuntimeDirectory": CREDENTIALS.name,
            "UMask": "0077",
            **STRICT_SANDBOX,
        },
    )
    inputs = (unit_path(UNIT), GUARD, *ETCD.inputs(ctx), paths.ETCD_CA_CERTIFICATE, *key_pair(SERVER), *key_pair(PEER))
    return [service.file(UNIT), Unit(UNIT, inputs, wait=False)]


def _arguments(ctx: HostContext) -> tuple[str, ...]:
    host, settings = ctx.host, ctx.cluster.settings.etcd
    return flags(
        {
            "name": host.name,
            "data-dir": DATA,
            "listen-client-urls": f"{client_url(host)},https://{LOOPBACK}:{CLIENT_PORT}",
            "advertise-client-urls": client_url(host),
            "listen-peer-urls": peer_url(host),
            "initial-advertise-peer-urls": peer_url(host),
            "listen-metrics-urls": f"http://{LOOPBACK}:{ports.ETCD_METRICS}",
            "cert-file": CREDENTIALS / f"{SERVER.name}.crt",
            "key-file": CREDENTIALS / f"{SERVER.name}.key",
            "trusted-ca-file": paths.ETCD_CA_CERTIFICATE,
            "client-cert-auth": True,
            "peer-cert-file": CREDENTIALS / f"{PEER.name}.crt",
            "peer-key-file": CREDENTIALS / f"{PEER.name}.key",
            "peer-trusted-ca-file": paths.ETCD_CA_CERTIFICATE,
            "peer-client-cert-auth": True,
            "tls-min-version": "TLS1.2",
            "heartbeat-interval": settings.heartbeat_ms,
            "election-timeout": settings.election_ms,
            "quota-backend-bytes": settings.quota_bytes,
            "auto-compaction-mode": "periodic",
            "auto-compaction-retention": settings.auto_compaction,
            "snapshot-count": SNAPSHOT_ENTRIES,
            **_checks(Version.parse(ctx.release.etcd)),
        },
        settings.extra_args,
    )


def _checks(version: Version) -> dict[str, object]:
    """etcd's flags for corruption checks and watch progress notifications, as this `version` spells them.

    As etcd recommends since the 3.5 corruption (etcd.io, data corruption), hashes are compared at start, at every
    compaction and periodically. As in kubeadm, notifications let the apiserver's watch cache serve consistent reads.
    """
    checks: dict[str, object] = {"corrupt-check-time": "4h", "watch-progress-notify-interval": "5s"}
    if version >= FEATURE_GATES:
        return {"feature-gates": "InitialCorruptCheck=true,CompactHashCheck=true", **checks}
    checks |= {"initial-corrupt-check": True, "compact-hash-check-enabled": True}
    return {f"experimental-{name}": value for name, value in checks.items()}


def quota_bytes(cluster: Cluster) -> int | None:
    """etcd's database size quota from the inventory, where `extra_args` wins; None if that has no positive number."""
    settings = cluster.settings.etcd
    flag = settings.extra_args.get("quota-backend-bytes", str(settings.quota_bytes))
    return (int(flag) or None) if flag.isdecimal() else None


def client_url(member: Host) -> str:
    """The client URL of the etcd member on a host."""
    return f"https://{member.address}:{CLIENT_PORT}"


def peer_url(member: Host) -> str:
    """The peer URL of the etcd member on a host."""
    return f"https://{member.address}:{PEER_PORT}"


def servers_for(cluster: Cluster, host: Host) -> str:
    """The etcd endpoints of the apiserver on `host`: the local member if there is one, otherwise all members.

    If every apiserver used all members, one failed member would affect them all.
    """
    if host.is_etcd:
        return f"https://{LOOPBACK}:{CLIENT_PORT}"
    return ",".join(client_url(member) for member in cluster.etcd_members)


def quota_hint(db_bytes: int) -> str:
    """Return the error hint for an etcd database of `db_bytes` that has reached its quota."""
    return Advice("{}; if that frees too little, ", "etcd defrag --compact") + larger_quota_hint(db_bytes)


def larger_quota_hint(db_bytes: int) -> str:
    """Return the error hint for an etcd database of `db_bytes` whose current data fills its quota."""
    return Advice(f"set `etcd: {{quota_bytes: {2 * db_bytes}}}` in the inventory, then run {{}}", "up")
