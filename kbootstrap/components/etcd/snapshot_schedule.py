"""The snapshots that the etcd hosts of a cluster without backups take twice a day. They never leave their host."""

from kbootstrap.components.binaries import LIBEXEC, LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.backup import LIMITS, RUN_SECONDS, STAGGER_SECONDS
from kbootstrap.components.etcd.snapshot import DIRECTORY, scheduled_script
from kbootstrap.components.service import STRICT_SANDBOX, unit_file, unit_path
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import takes_snapshots
from kbootstrap.render.renderer import render_file
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = "etcd-snapshot.service"
TIMER = "etcd-snapshot.timer"
SCRIPT = LIBEXEC / "etcd-snapshot"

_SANDBOX = {
    # With RestrictSUIDSGID, systemd blocks openat2, which the tar of Ubuntu 26.04 needs.
    **{name: value for name, value in STRICT_SANDBOX.items() if name != "RestrictSUIDSGID"},
    "CapabilityBoundingSet": OWN.backup_capabilities,
    "ReadWritePaths": f"-{DIRECTORY}",
}


def scheduled_snapshots(ctx: HostContext) -> list[Step]:
    """Install the timer on an etcd host, or remove it if the inventory has backups or says no.

    Healthy when `systemctl start etcd-snapshot.service` succeeds.
    """
    if not takes_snapshots(ctx.cluster, ctx.host):
        return uninstall() if ctx.host.is_etcd else []
    service = render_file(
        "etcd/snapshot.service.j2",
        program=SCRIPT,
        directory=DIRECTORY,
        etcd=etcd.UNIT,
        etcdctl=LOCAL_BIN / "etcdctl",
        delay=ctx.cluster.etcd_members.index(ctx.host) * STAGGER_SECONDS,
        seconds=RUN_SECONDS,
        options={**_SANDBOX, **LIMITS},
    )
    return [
        File(SCRIPT, f"#!/bin/sh\nset -eu\n{scheduled_script(ctx.cluster.kubernetes)}".encode(), 0o755),
        unit_file(SERVICE, service),
        unit_file(TIMER, render_file("etcd/snapshot.timer.j2")),
        Unit(TIMER, (unit_path(TIMER), unit_path(SERVICE))),
    ]


def uninstall() -> list[Step]:
    """Remove the timer and its script from a host. Its snapshots stay."""
    return [RetiredUnit(unit_path(TIMER)), RetiredUnit(unit_path(SERVICE), (SCRIPT,))]
