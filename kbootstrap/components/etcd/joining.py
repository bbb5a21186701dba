"""Adding a member to an existing etcd cluster: first as a learner, then as a voter once it has caught up.

With the settings for a new cluster, it would bootstrap a second cluster. Each step can be interrupted and run again.
"""

from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import ETCD, LOCAL_BIN
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.snapshot import snapshot
from kbootstrap.components.shell.scripts import inline_script
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.baseline import drop_from_baseline
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.versions import Version
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths, Step, fingerprint, write_file
from kbootstrap.steps.unit import Unit

JOIN_IN_PROGRESS = sh(t"grep -qs ^ETCD_INITIAL_CLUSTER_STATE=existing {etcd.INITIAL_CLUSTER}")
"""Shell that tests whether an interrupted run left a member in the middle of joining."""

ADD_MEMBER_SECONDS = 240
"""Timeout for adding a member. etcd adds one at a time, and none within 5 s of another one connecting (HealthInterval).
Together with the catch-up timeout it is below the phase timeout, so that the script can report the cause."""
CATCH_UP_SECONDS = 600
"""Timeout for replicating all data: 8 GiB, etcd's maximum, at 15 MB/s."""


MIGRATION_SECONDS = 60
"""Timeout for a member to migrate its data. etcd checks every 4 s whether it has to (monitorVersionInterval)."""


@dataclass(frozen=True, slots=True)
class JoiningMember:
    """The variables for adding an etcd member. `others` are the client URLs of the members that can add it.

    `initial` is its bootstrap settings file, and `after` is shell that resets that file to what all other hosts have.
    """

    name: str
    url: str
    others: tuple[str, ...]
    after: Script
    admitted_seconds: int = ADD_MEMBER_SECONDS
    caught_up_seconds: int = CATCH_UP_SECONDS
    data: PurePosixPath = etcd.DATA
    marker: PurePosixPath = etcd.MEMBER_MARKER
    initial: PurePosixPath = etcd.INITIAL_CLUSTER
    commands: PurePosixPath = LOCAL_BIN
    unit: str = etcd.UNIT

    def admission(self) -> Script:
        """Return the script that adds the member as a learner."""
        return self._script("etcd-admission")

    def promotion(self) -> Script:
        """Return the script that promotes the member once it has caught up."""
        return sh(t"{self._script('etcd-promotion')}{self.after}\n")

    def replacement(self) -> Script:
        """Return the script that replaces a member without data. It can be interrupted and rerun, also unattended."""
        start = sh(t"systemctl start --no-block {self.unit}\n")
        return self._script("etcd-removal", "etcd-admission") + start + self.promotion()

    def _script(self, *names: str) -> Script:
        return inline_script("etcd-ours", *names, endpoints=",".join(self.others), **asdict(self))


def joining_member(
    cluster: Cluster, host: Host, together: frozenset[str] = frozenset(), leaving: frozenset[str] = frozenset()
) -> JoiningMember:
    """Return the variables for adding the etcd member on `host` through one of the existing members.

    Hosts in `together` are also joining, so are not used. Those in `leaving` lost the etcd role, but are still used.
    """
    voters = (other for other in cluster.hosts if other.is_etcd or other.name in leaving)
    others = (other for other in voters if other != host and other.name not in together)
    restore = write_file(etcd.INITIAL_CLUSTER, etcd.initial_cluster(cluster), 0o644, "root", "root")
    return JoiningMember(
        host.name,
        etcd.peer_url(host),
        tuple(map(etcd.client_url, others)),
        sh(t"({drop_from_baseline([etcd.INITIAL_CLUSTER])})\n{restore}"),
        cluster.settings.timeouts.scaled(ADD_MEMBER_SECONDS),
        cluster.settings.timeouts.scaled(CATCH_UP_SECONDS),
    )


@dataclass(frozen=True, slots=True)
class Promotion:
    """Promotes the host's etcd member to a voter. `is_learner` is true unless it is known to be a voter already."""

    script: Script
    is_learner: bool

    def needs(self) -> Sequence[Fact[Any]]:
        return ()

    def diff(self, facts: Facts, touched: Paths) -> Change:
        # A learner serves no clients. It must not wait behind other new members, which etcd admits only after it.
        title, digest = "promote the etcd member to voter", fingerprint("command", self.script)
        return Change(title, self.script, digest, diff=self.script, ends_outage=self.is_learner)


def member(ctx: HostContext) -> list[Step]:
    """Install etcd as a member of a new or an existing cluster.

    Healthy when `etcdctl endpoint health` succeeds on the host.
    """
    steps = [*minor_release(ctx), *etcd.etcd(ctx)]
    if ctx.host.name not in ctx.joining:
        return steps
    own = joining_member(ctx.cluster, ctx.host, ctx.joining, ctx.leaving.healthy)
    status = ctx.facts.get(etcd.STATUS, None)
    return [
        *(step for step in steps if not (isinstance(step, Unit) or _writes_bootstrap_settings(step))),
        Command("join etcd as a learner", own.admission(), unless=sh(t"[ -d {etcd.DATA}/member ]")),
        *(step for step in steps if isinstance(step, Unit)),
        Promotion(own.promotion(), is_learner=status is None or status.learner),
    ]


def _writes_bootstrap_settings(step: Step) -> bool:
    """Whether the step writes etcd's initial-cluster.env. During a join, that file marks the join as unfinished."""
    return isinstance(step, File) and step.path == etcd.INITIAL_CLUSTER


def minor_release(ctx: HostContext) -> list[Step]:
    """Prepare an etcd member for a change of etcd's minor version, if any. Take a snapshot before a downgrade.

    Healthy when `etcdctl endpoint status --write-out=table` shows the storage version.

    See "Downgrading" in etcd's documentation.
    """
    series = Version.parse(ctx.release.etcd).series
    used = sh(t"readlink {ETCD.current} | cut -d. -f1,2")
    later = sh(t"{{ echo {series}; {used}; }} | sort -V | tail -n 1")
    is_same_minor = sh(t'[ ! -L {ETCD.current} ] || [ "$({used})" = {series} ]')
    script = inline_script("etcd-minor", series=series, later=later, tries=MIGRATION_SECONDS, commands=LOCAL_BIN)
    return [
        *snapshot(ctx, skip_if=sh(t'[ "$({later})" = {series} ]')),
        Command(f"prepare etcd for {series}", script, unless=is_same_minor),
    ]
