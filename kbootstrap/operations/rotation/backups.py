"""The backups before and after a rotation."""

from kbootstrap.backups.operations import take_backups
from kbootstrap.components.control_plane.snapshot import DIRECTORY, snapshot_script
from kbootstrap.events import Sink
from kbootstrap.operations.rotation.api import Hosts
from kbootstrap.workflows.hosts.backup_program import RUN_SECONDS
from kbootstrap.workflows.hosts.phases import reported_phase


def back_up(hosts: Hosts, name: str, emit: Sink) -> str:
    """Take a backup, or a local snapshot with this name if the inventory has no backups. Return where it is."""
    if hosts.cluster.settings.backup.on:
        return f"backup {', '.join(take_backups(hosts.cluster, (), emit).values())}"
    for member in hosts.cluster.etcd_members:
        with reported_phase(emit, "backup", member.name):
            script = f"set -eu\n{snapshot_script(name)}"
            hosts.connections[member.name].run_script(script, timeout=RUN_SECONDS).require("the snapshot failed")
    return f"{DIRECTORY}/{name}-* on the etcd hosts"
