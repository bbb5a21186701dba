"""`restore --undo`: return etcd to its state before a restore, whether or not the restore finished."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace

from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.errors import (
    Advice,
    PreflightFailed,
)
from kbootstrap.events import Note
from kbootstrap.grouping import named
from kbootstrap.hosts.connect import require_all
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.operations.restore.earlier import Earlier, read_earlier
from kbootstrap.operations.restore.stages import (
    any_hosts,
    command_without,
    data_stages,
    gather,
    hosts_keys,
    require_reachable,
    skip_hosts,
)
from kbootstrap.operations.restore.start import start_stages
from kbootstrap.operations.restore.steps import STAGE, UNDONE
from kbootstrap.operations.restore.survivors import read_survivor
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.admission import RESTORES
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.parallel import on_all

STALE_WATCH_WARNING = (
    "your own pods that watch the API (operators, ingress controllers) may receive no updates until they"
    " restart: kubectl --namespace=NAMESPACE rollout restart deployment,daemonset,statefulset"
)
"""Such clients have seen revisions newer than the current one and wait for later ones. The API server accepts such a
watch, and client-go does not list again after a refused connection (reflector.go, isWatchErrorRetriable).
"""


@dataclass(slots=True)
class Undo:
    """Puts back etcd's data from before the last restore. The hosts in `without` are skipped, and remain members."""

    without: tuple[str, ...] = ()
    earlier: Earlier | None = field(init=False, default=None)
    """The restore that is undone; None if the unfinished one has not touched etcd, or is already undone."""

    @property
    def request(self) -> Request:
        return Request(Kind.RESTORE_UNDO)

    def needs(self, cluster: Cluster) -> Needs:
        return any_hosts(cluster, self.without)

    def propose(self, run: Run) -> Proposal:
        skip_hosts(run, self.without)
        earlier = read_earlier(run)
        is_unfinished = any(one.kind in RESTORES for one in run.taken_over)
        if is_unfinished and (earlier is None or (earlier.is_replaced and not earlier.is_taken_over(run))):
            return Proposal([_discard_snapshot(run)])  # the restore before it must stay
        if earlier is None:
            require_all(run.unreachable)
            raise PreflightFailed("no restore was started on these hosts; there is nothing to undo")
        if not layout_of(run.cluster).converges:
            _require_complete_members(run, earlier)
        joined = _joined_since(run, earlier)
        _require_quorum(
            run, replace(earlier, with_data=earlier.with_data - {*joined}), (*self.without, *run.unreachable)
        )
        if joined:
            raise PreflightFailed(
                f"etcd on {named(joined)} was set up after the restore, and has no earlier data; nothing was changed",
                hint=_advice_without(run, joined),
                code="undo-no-quorum",
            )
        require_reachable(run, run.request.arguments)
        self.earlier, gathered = earlier, gather(run, preflight=False, goes_back=True)
        record = earlier.record.model_copy(update={"undoing": True})
        stages = data_stages(run, "restore-undo", gathered, hosts_keys(run.cluster, gathered), record)
        stages += start_stages(run, gathered, (), UNDONE)
        return Proposal(stages, Prompt.CLUSTER_NAME, around=lambda: _warning_afterward(run), health=run.cluster)


@contextmanager
def _warning_afterward(run: Run) -> Iterator[None]:
    yield
    run.emit(Note(STALE_WATCH_WARNING, level="warning"))


def _discard_snapshot(run: Run) -> Stage:
    def discard() -> None:
        on_all(run.connections, lambda _name, host: host.run(f"rm -rf {STAGE}").require(f"cannot remove {STAGE}"))

    return action(run, "discard", "remove the snapshot", discard)


def _joined_since(run: Run, earlier: Earlier) -> list[str]:
    """Return the hosts that the restore has not touched, and whose data is not that of the former etcd cluster."""
    untouched = sorted(earlier.with_data - earlier.moved)
    if not (untouched and earlier.is_replaced and earlier.moved):
        return []
    ids = _previous_clusters(run, earlier)
    return [name for name in untouched if ids[name] not in {ids[one] for one in earlier.aside}]


def _previous_clusters(run: Run, earlier: Earlier) -> dict[str, int]:
    """Return the ID of the etcd cluster in each host's data from before the restore; 0 if it has no WAL."""
    members = member_setups(run.cluster, run.connections)
    places = {name: earlier.record.aside if name in earlier.aside else "" for name in earlier.with_previous_data}
    return {
        name: read_survivor(run.connections[name], members[name].data / place / "member").log.cluster
        for name, place in places.items()
    }


def _require_complete_members(run: Run, earlier: Earlier) -> None:
    """Raise PreflightFailed if a member had lost its data. No `up` follows that would make it join again."""
    intact = frozenset(name for name, cluster in _previous_clusters(run, earlier).items() if cluster)
    _require_quorum(run, replace(earlier, aside=intact, with_data=intact), (*run.cluster.away, *run.unreachable))
    if lost := [one.name for one in run.cluster.etcd_members if one.name in run.connections.keys() - intact]:
        message = f"etcd on {named(lost)} had no data before the restore; nothing was changed"
        raise PreflightFailed(message, hint=_advice_without(run, lost), code="undo-no-quorum")


def _advice_without(run: Run, hosts: list[str]) -> Advice:
    command = command_without(run.request.arguments, hosts)
    if tool := layout_of(run.cluster).tool:
        return Advice(f"run {{}}; afterward, reset the host and add it again with {tool}", command)
    replacement = ("node", "replace", hosts[0], "--force")
    return Advice("run {}; afterward, {} resets the host and adds it again", command, replacement)


def _require_quorum(run: Run, earlier: Earlier, without: Collection[str]) -> None:
    """Raise PreflightFailed unless a majority of etcd members have their pre-restore data, moved aside or in place."""
    holders, members = len(earlier.with_previous_data), len(run.cluster.etcd_members)
    if holders >= quorum(members):
        return
    hint = (
        Advice("{} finishes it", "resume")
        if run.taken_over
        else Advice("{} shows the backups to restore instead", "backup list")
    )
    if holders and earlier.is_provisional:
        hint = Advice("{} starts a new etcd cluster from that data", command_without(("recover",), without))
    raise PreflightFailed(
        f"cannot undo the restore: data from before the restore is on {holders} of {members} members,"
        " which is not a quorum of etcd; nothing was changed",
        hint=(f"bring back {named(run.unreachable)} if you can; otherwise, " if run.unreachable else "") + hint,
        code="undo-no-quorum",
    )
