"""Removal of etcd from hosts that no longer have the etcd role. Their data is kept.

The guard `etcd-member-removed` takes the member out of the cluster; the steps here clean up the host afterwards.
"""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.certificates import key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import backup, defrag, etcd
from kbootstrap.components.service import unit_path
from kbootstrap.components.shell.scripts import inline_script
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Change, Paths, ServingStep, Step, fingerprint
from kbootstrap.steps.unit import RetiredUnit

_FILES = (
    etcd.GUARD,
    LOCAL_BIN / "etcdctl",
    LOCAL_BIN / "etcdutl",
    *(path for stem in (etcd.SERVER, etcd.PEER, etcd.HEALTH_CLIENT) for path in key_pair(stem)),
)


@dataclass(frozen=True, slots=True)
class RemoveMember(ServingStep):
    """Stops the etcd member with the peer URL `url` and moves its data to a subdirectory of the data directory."""

    url: str
    data: PurePosixPath = etcd.DATA
    marker: PurePosixPath = etcd.MEMBER_MARKER
    initial: PurePosixPath = etcd.INITIAL_CLUSTER
    commands: PurePosixPath = LOCAL_BIN
    unit: str = etcd.UNIT
    unit_file: PurePosixPath = unit_path(etcd.UNIT)  # noqa: RUF009 - immutable

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def serves(self, seen: Facts) -> bool:
        """Return True: even a stopped etcd member counts toward quorum, so removals are guarded and one at a time."""
        return True

    def diff(self, seen: Facts, touched: Paths) -> Change:
        return Change(
            title="remove the etcd member",
            script=inline_script("etcd-leaving", **asdict(self)),
            fingerprint=fingerprint("removed-member", self.url),
            diff=f"the host no longer has the etcd role; its data is kept in {self.data}/removed-TIMESTAMP",
            disrupts=True,
        )


def failed_member(ctx: HostContext) -> list[Step]:
    """Remove etcd from a host that lost the etcd role and is not a healthy voter, as it would block new members."""
    return _removal(ctx) if ctx.host.name in ctx.leaving.failed else []


def former_member(ctx: HostContext) -> list[Step]:
    """Remove a healthy etcd member from a host that lost the etcd role. Run it once no apiserver uses the member."""
    return _removal(ctx) if ctx.host.name in ctx.leaving.healthy else []


def _removal(ctx: HostContext) -> list[Step]:
    return [
        *backup.uninstall(),
        *defrag.uninstall(),
        RemoveMember(etcd.peer_url(ctx.host)),
        RetiredUnit(unit_path(etcd.UNIT)),
        # The binaries go last: while they are there, the next run continues the removal.
        Command(
            "uninstall etcd",
            f"rm -f {' '.join(map(str, _FILES))}\nrm -rf {ETCD.current.parent}",
            unless=f"[ ! -d {ETCD.current.parent} ]",
        ),
    ]
