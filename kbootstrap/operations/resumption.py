"""`resume`: find the operation to continue, or abandon it."""

from dataclasses import dataclass

from kbootstrap.errors import PreflightFailed
from kbootstrap.hosts.connect import require_all
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.admission import way_on
from kbootstrap.records.record import RECORD, Unfinished, holds_record
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.unfinished import committed_operations, is_same_work


@dataclass(slots=True)
class Resumption:
    """Reads the unfinished operations into `found`. With `abandon`, it takes the newest out of the record."""

    abandon: bool = False
    rollback: bool = False
    found: tuple[Unfinished, ...] = ()

    @property
    def request(self) -> Request:
        return Request(Kind.ABANDON)

    def needs(self, cluster: Cluster) -> Needs:
        names = [host.name for host in cluster.hosts]
        return Needs(tuple(host.name for host in cluster.hosts if holds_record(host)), names, names)

    def propose(self, run: Run) -> Proposal:
        if not any(RECORD in facts for facts in run.records.values()):
            require_all(run.unreachable)
        self.found = run.unfinished
        if not self.found:
            return Proposal(())
        newest = self.found[-1]
        if not self.abandon:
            if not (newest.rollback if self.rollback else newest.arguments):
                message = f"{newest.description}; it cannot be {'rolled back' if self.rollback else 'continued'}"
                raise PreflightFailed(message, hint=way_on(self.found), code="operation-one-way")
            return Proposal(())
        if any(is_same_work(newest, one) for one in committed_operations(run.records)):
            raise PreflightFailed(
                f"{newest.description}; the cluster cannot stay as it is, so nothing was changed",
                hint=way_on(self.found),
                code="operation-committed",
            )
        run.taken_over = (newest,)
        return Proposal((), Prompt.ON_TERMINAL)
