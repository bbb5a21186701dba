"""How a member of etcd joins others that are there: as a learner, and as a voter when it has caught up.

With its own host in a list of new members it would begin a cluster of its own beside the others'. Each part may stop
anywhere and be run again.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.control_plane.minor import minor_release
from kbootstrap.components.site import Site
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.render.renderer import render
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths, Step, fingerprint, write_file
from kbootstrap.steps.unit import Unit

UNDER_WAY = f"grep -qs ^ETCD_INITIAL_CLUSTER_STATE=existing {etcd.INITIAL_CLUSTER}"
"""Shell that tells whether a member was on its way in when a run was cut short."""

ADMITTED_SECONDS = 240
"""For the others to take a new member: they take one at a time, and none within 5 s of another's coming (etcd,
HealthInterval). With the time to catch up it is less than a phase may take, so that the script says what is wrong."""
CAUGHT_UP_SECONDS = 600
"""For all data to come over: 8 GiB, the most that etcd is made for, at 15 MB/s."""


@dataclass(frozen=True, slots=True)
class Joining:
    """A member on its way in. `others` are the client URLs of those who let it in.

    `initial` is what tells it how to begin, and `after` shell that puts there what stands there on all other hosts.
    """

    name: str
    url: str
    others: tuple[str, ...]
    after: str
    admitted_seconds: int = ADMITTED_SECONDS
    caught_up_seconds: int = CAUGHT_UP_SECONDS
    data: PurePosixPath = etcd.DATA
    marker: PurePosixPath = etcd.MEMBER_MARKER
    initial: PurePosixPath = etcd.INITIAL_CLUSTER
    commands: PurePosixPath = LOCAL_BIN
    unit: str = etcd.UNIT

    def shell(self, *templates: str) -> str:
        """The scripts of these names in templates/, which ask the others about this member."""
        return "".join(render(f"{name}.sh.j2", self).decode() for name in ("etcd/ours", *templates))


def joining(
    cluster: Cluster, host: Host, together: frozenset[str] = frozenset(), leaving: frozenset[str] = frozenset()
) -> Joining:
    """The member of `host`; those of `together` are on their way in, too, and cannot let anybody in.

    `leaving` are hosts without the etcd role whose members can.
    """
    voters = (other for other in cluster.hosts if other.is_etcd or other.name in leaving)
    others = (other for other in voters if other != host and other.name not in together)
    return Joining(
        host.name,
        etcd.peer_url(host),
        tuple(map(etcd.client_url, others)),
        write_file(etcd.INITIAL_CLUSTER, etcd.initial_cluster(cluster), 0o644, "root", "root"),
        cluster.settings.timeouts.scaled(ADMITTED_SECONDS),
        cluster.settings.timeouts.scaled(CAUGHT_UP_SECONDS),
    )


@dataclass(frozen=True, slots=True)
class Promotion:
    """Makes the host's member a voter. `is_learner`: it is not known to be one already."""

    script: str
    is_learner: bool

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def diff(self, seen: Facts, touched: Paths) -> Change:
        # A learner serves no clients. It must not wait behind other new members, which etcd admits only after it.
        title, digest = "become a voter of etcd", fingerprint("command", self.script)
        return Change(title, self.script, digest, diff=self.script, revives=self.is_learner)


def member(site: Site) -> list[Step]:
    """etcd, as a member of a new cluster or of one that is there.

    Healthy when `etcdctl endpoint health` on the host says so.
    """
    steps = [*minor_release(site), *etcd.etcd(site)]
    if site.host.name not in site.joining:
        return steps
    own = joining(site.cluster, site.host, site.joining, site.leaving.healthy)
    status = site.facts.get(etcd.STATUS, None)
    return [
        *(step for step in steps if not (isinstance(step, Unit) or _is_initial(step))),
        Command("join etcd as a learner", own.shell("etcd/admission"), unless=f"[ -d {etcd.DATA}/member ]"),
        *(step for step in steps if isinstance(step, Unit)),
        Promotion(own.shell("etcd/promotion"), is_learner=status is None or status.learner),
    ]


def _is_initial(step: Step) -> bool:
    """What the file says is the joining's to write: it tells that it has not ended."""
    return isinstance(step, File) and step.path == etcd.INITIAL_CLUSTER
