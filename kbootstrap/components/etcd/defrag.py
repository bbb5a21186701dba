"""Defragmentation of a host's etcd member: the agent's job, which `etcd defrag` also runs, and its timer."""

import shlex

from kbootstrap.agent.defrag.config import Config
from kbootstrap.checks import endpoints
from kbootstrap.components.agent import Job
from kbootstrap.components.binaries import LIBEXEC, LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd, kube_apiserver
from kbootstrap.components.etcd import backup
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import NETWORK_SANDBOX, unit_file, unit_path
from kbootstrap.facts.installed.runs import RUN_FILES
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.membership import quorum
from kbootstrap.pki import paths
from kbootstrap.render.renderer import render_file
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = "etcd-defrag.service"
TIMER = "etcd-defrag.timer"
SCRIPT = LIBEXEC / "etcd-defrag"
JOB = Job("defrag", CONFIG_DIR / "etcd-defrag.json")

MEMBER_SECONDS = 1200
"""Timeout for defragmenting one member: copy 8 GiB (etcd's maximum) at 10 MB/s, and restart the apiserver."""
CHECK_SECONDS = 5
"""Timeout for the members and apiservers to be healthy beforehand."""


def units_to_stop(cluster: Cluster, host: Host) -> tuple[str, ...]:
    """The units to stop while the host's etcd member is defragmented, during which it responds to no request.

    Only a graceful shutdown makes clients with open connections move to another host. So the local apiserver is
    stopped if there are others, and etcd itself if remote apiservers use it and the other members have a quorum.
    Another tool's daemons are never stopped.
    """
    if layout_of(cluster).tool:
        return ()
    members = len(cluster.etcd_members)
    has_remote_clients = any(not other.is_etcd for other in cluster.control_planes)
    return (
        *((kube_apiserver.UNIT,) if host.is_control_plane and len(cluster.control_planes) > 1 and members > 1 else ()),
        *((etcd.UNIT,) if has_remote_clients and members > quorum(members) else ()),
    )


def config_of(cluster: Cluster, host: Host) -> Config:
    """Return the configuration of the host's `etcd-defrag`."""
    layout, wanted = layout_of(cluster), cluster.settings.etcd.defrag
    to_stop, scaled = units_to_stop(cluster, host), cluster.settings.timeouts.scaled
    apiservers = cluster.control_planes if kube_apiserver.UNIT in to_stop else ()
    return Config(
        host=host.name,
        etcdctl=shlex.split(layout.etcdctl),
        etcdutl=str(LOCAL_BIN / "etcdutl"),
        data=layout.etcd_data or str(etcd.DATA),
        user=etcd.USER,
        etcd_unit=etcd.UNIT,
        ca=str(paths.CA_CERTIFICATE),
        min_unused_percent=wanted.min_unused_percent,
        min_unused_bytes=wanted.min_unused_bytes,
        spare=etcd.MIN_DISK_BYTES,
        runs=RUN_FILES,
        to_stop=to_stop,
        apiservers=tuple(endpoints.apiserver(cluster, other) for other in apiservers),
        members=len(cluster.etcd_members),
        check_seconds=scaled(CHECK_SECONDS),
        recovery_seconds=scaled(kube_apiserver.START_SECONDS),
        member_seconds=scaled(MEMBER_SECONDS),
    )


def scheduled_defrag(ctx: HostContext) -> list[Step]:
    """Install the timer that defragments the host's etcd member, or remove it if the inventory has no schedule.

    Healthy when `systemctl start etcd-defrag.service` succeeds.
    """
    cluster, schedule = ctx.cluster, ctx.cluster.settings.etcd.defrag.schedule
    if schedule is None or not ctx.host.is_etcd:
        return uninstall()
    seconds = cluster.settings.timeouts.scaled(MEMBER_SECONDS) * len(cluster.etcd_members)  # it may be the last
    service = render_file(
        "etcd/defrag.service.j2", program=SCRIPT, backup=backup.SERVICE, seconds=seconds, options=NETWORK_SANDBOX
    )
    return [
        *JOB.install(config_of(cluster, ctx.host)),
        JOB.script(SCRIPT),
        unit_file(SERVICE, service),
        unit_file(TIMER, render_file("etcd/defrag.timer.j2", schedule=schedule)),
        Unit(TIMER, (unit_path(TIMER), unit_path(SERVICE))),
    ]


def uninstall() -> list[Step]:
    """Remove the defragmentation timer and its script from a host."""
    return [RetiredUnit(unit_path(TIMER)), RetiredUnit(unit_path(SERVICE), (SCRIPT, JOB.config))]
