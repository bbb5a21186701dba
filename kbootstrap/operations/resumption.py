"""`resume`: find the operation to continue, or abandon it."""

from dataclasses import dataclass, replace

from kbootstrap.errors import PreflightFailed
from kbootstrap.hosts.connect import require_all
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.admission import way_on
from kbootstrap.records.record import RECORD, holds_record
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.unfinished import committed_operations, is_same_work


@dataclass(frozen=True, slots=True)
class Resumption:
    """Reads the unfinished operations into `Outcome.run`. With `abandon`, it takes the newest out of the record."""

    abandon: bool = False
    rollback: bool = False

    @property
    def request(self) -> Request:
        return Request(Kind.ABANDON)

    def needs(self, cluster: Cluster) -> Needs:
        names = [host.name for host in cluster.hosts]
        return Needs(tuple(host.name for host in cluster.hosts if holds_record(host)), names, names)

    def propose(self, run: Run) -> Proposal[None]:
        if not any(RECORD in facts for facts in run.records.values()):
            require_all(run.unreachable)
        if not run.unfinished:
            return Proposal(run, ())
        newest = run.unfinished[-1]
        if not self.abandon:
            if not (newest.rollback if self.rollback else newest.arguments):
                message = f"{newest.description}; it cannot be {'rolled back' if self.rollback else 'continued'}"
                raise PreflightFailed(message, hint=way_on(run.unfinished), code="operation-one-way")
            return Proposal(run, ())
        if any(is_same_work(newest, operation) for operation in committed_operations(run.records)):
            raise PreflightFailed(
                f"{newest.description}; the cluster cannot stay as it is",
                hint=way_on(run.unfinished),
                code="operation-committed",
            )
        return Proposal(replace(run, taken_over=(newest,)), (), Prompt.ON_TERMINAL)
