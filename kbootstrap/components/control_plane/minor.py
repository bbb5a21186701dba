"""Preparation of an etcd member for another minor release (etcd documentation, "Downgrading")."""

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.snapshot import snapshot
from kbootstrap.components.shell.scripts import inline_script
from kbootstrap.model.versions import Version
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

MIGRATION_SECONDS = 60
"""Timeout for a member to migrate its data. etcd checks every 4 s whether it has to (monitorVersionInterval)."""


def minor_release(ctx: HostContext) -> list[Step]:
    """Prepare an etcd member for a change of etcd's minor version, if any. Take a snapshot before a downgrade.

    Healthy when `etcdctl endpoint status --write-out=table` shows the storage version.
    """
    series = Version.parse(ctx.release.etcd).series
    used = f"readlink {ETCD.current} | cut -d. -f1,2"
    later = f"{{ echo {series}; {used}; }} | sort -V | tail -n 1"
    is_same_minor = f'[ ! -L {ETCD.current} ] || [ "$({used})" = {series} ]'
    script = inline_script("etcd-minor", series=series, later=later, tries=MIGRATION_SECONDS, commands=LOCAL_BIN)
    return [
        *snapshot(ctx, skip_if=f'[ "$({later})" = {series} ]'),
        Command(f"prepare etcd for {series}", script, unless=is_same_minor),
    ]
