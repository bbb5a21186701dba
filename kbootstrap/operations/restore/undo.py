"""`restore --undo`: return etcd to its state before a restore, whether or not the restore finished."""

from collections.abc import Collection, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace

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
from kbootstrap.operations.restore.decision import Action, UndoWanted, next_action
from kbootstrap.operations.restore.earlier import Earlier
from kbootstrap.operations.restore.installation import installation_of
from kbootstrap.operations.restore.stages import (
    any_hosts,
    command_without,
    observe,
    plan_replacement,
    require_reachable,
    skipping,
)
from kbootstrap.operations.restore.steps import STAGE, UNDONE
from kbootstrap.operations.restore.survivors import previous_clusters
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.transport.parallel import on_all

STALE_WATCH_WARNING = (
    "your own pods that watch the API (operators, ingress controllers) may receive no updates until they"
    " restart: kubectl --namespace=NAMESPACE rollout restart deployment,daemonset,statefulset"
)
"""Such clients have seen revisions newer than the current one and wait for later ones. The API server accepts such a
watch, and client-go does not list again after a refused connection (reflector.go, isWatchErrorRetriable).
"""


@dataclass(frozen=True, slots=True)
class Undo:
    """Puts back etcd's data from before the last restore. The hosts in `without` are skipped, and remain members.

    Its summary is the restore that is undone; None if the unfinished one has not touched etcd, or is already undone.
    """

    without: tuple[str, ...] = ()

    @property
    def request(self) -> Request:
        return Request(Kind.RESTORE_UNDO)

    def needs(self, cluster: Cluster) -> Needs:
        return any_hosts(cluster, self.without)

    def propose(self, run: Run) -> Proposal[Earlier | None]:
        run, installation = skipping(run, self.without), installation_of(run.cluster)
        observed = observe(run)
        decision, earlier = next_action(observed, UndoWanted()), observed.earlier
        if decision.action == Action.DISCARD:
            return Proposal(run, [action("discard", "remove the snapshot", _discard_snapshot)])
        if earlier is None or decision.action == Action.REFUSE_NOTHING_TO_UNDO:
            require_all(run.unreachable)
            raise PreflightFailed("no restore was started on these hosts; there is nothing to undo")
        if (intact := installation.intact_members(run, earlier)) is not None:
            _require_intact(run, earlier, intact)
        _require_previous_data(run, earlier, self.without)
        require_reachable(run, run.request.arguments)
        run, facts = installation.gather(run, preflight=False, goes_back=True)
        record, pki = earlier.record.model_copy(update={"undoing": True}), installation.current_keys(run, facts)
        run, replacement, unfence = plan_replacement(run, installation, "restore-undo", facts, pki, record)
        stages = [*replacement, unfence, *installation.start(run, facts, (), UNDONE)]
        return Proposal(
            run, stages, Prompt.CLUSTER_NAME, summary=earlier, around=_warning_afterward, health=run.cluster
        )


@contextmanager
def _warning_afterward(run: Run) -> Iterator[None]:
    yield
    run.emit(Note(STALE_WATCH_WARNING, level="warning"))


def _discard_snapshot(run: Run) -> None:
    on_all(run.connections, lambda _name, host: host.run(sh(t"rm -rf {STAGE}")).require(f"cannot remove {STAGE}"))


def _require_previous_data(run: Run, earlier: Earlier, without: Collection[str]) -> None:
    """Raise PreflightFailed unless the former etcd cluster can start again on the run's hosts."""
    joined = _joined_since(run, earlier)
    _require_quorum(run, replace(earlier, with_data=earlier.with_data - {*joined}), (*without, *run.unreachable))
    if joined:
        raise PreflightFailed(
            f"etcd on {named(joined)} was set up after the restore, and has no earlier data",
            hint=_advice_without(run, joined),
            code="undo-no-quorum",
        )


def _require_intact(run: Run, earlier: Earlier, intact: frozenset[str]) -> None:
    """Raise PreflightFailed if a member other than the `intact` ones had lost its data before the restore."""
    _require_quorum(run, replace(earlier, aside=intact, with_data=intact), (*run.cluster.away, *run.unreachable))
    if lost := [host.name for host in run.cluster.etcd_members if host.name in run.connections.keys() - intact]:
        message = f"etcd on {named(lost)} had no data before the restore"
        raise PreflightFailed(message, hint=_advice_without(run, lost), code="undo-no-quorum")


def _joined_since(run: Run, earlier: Earlier) -> list[str]:
    """Return the hosts that the restore has not touched, and whose data is not that of the former etcd cluster."""
    untouched = sorted(earlier.with_data - earlier.moved)
    if not (untouched and earlier.is_replaced and earlier.moved):
        return []
    ids = previous_clusters(run, earlier)
    return [name for name in untouched if ids[name] not in {ids[host] for host in earlier.aside}]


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
        " which is not a quorum of etcd",
        hint=(f"bring back {named(run.unreachable)} if you can; otherwise, " if run.unreachable else "") + hint,
        code="undo-no-quorum",
    )
