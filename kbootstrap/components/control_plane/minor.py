"""Preparation of an etcd member for another minor release (etcd documentation, "Downgrading")."""

from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.control_plane.snapshot import snapshot
from kbootstrap.components.site import Site
from kbootstrap.model.versions import Version
from kbootstrap.render.renderer import render
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step

REWRITTEN_SECONDS = 60
"""Timeout for a member to migrate its data. etcd checks every 4 s whether it has to (monitorVersionInterval)."""


@dataclass(frozen=True, slots=True)
class _Minor:
    series: str
    later: str
    tries: int = REWRITTEN_SECONDS
    commands: PurePosixPath = LOCAL_BIN


def minor_release(site: Site) -> list[Step]:
    """Prepare an installed member for another minor release, if needed. Take a snapshot before a downgrade.

    Healthy when `etcdctl endpoint status --write-out=table` shows the storage version.
    """
    series = Version.parse(site.release.etcd).series
    used = f"readlink {ETCD.current} | cut -d. -f1,2"
    later = f"{{ echo {series}; {used}; }} | sort -V | tail -n 1"
    stays = f'[ ! -L {ETCD.current} ] || [ "$({used})" = {series} ]'
    return [
        *snapshot(site, spared=f'[ "$({later})" = {series} ]'),
        Command(f"prepare etcd for {series}", render("etcd/minor.sh.j2", _Minor(series, later)).decode(), unless=stays),
    ]
