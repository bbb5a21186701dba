"""`certs renew`: run `up`, optionally treating certificates that are still valid as due."""

from dataclasses import dataclass, replace
from datetime import timedelta

from kbootstrap.engine.lock import run_start_time
from kbootstrap.events import Note
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.converge import PlaybookRequest
from kbootstrap.operations.runner.proposal import Needs, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.up import Converge
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.records.record import Unfinished
from kbootstrap.records.request import Kind, Request

RESUME_WINDOW = timedelta(hours=6)
"""How long the same command resumes an interrupted run. After that, it reissues all; only `resume` continues."""


@dataclass(frozen=True, slots=True)
class Renew:
    """Renews expiring certificates; with `everything`, all that are older than this run, or the one that it resumes."""

    limit: tuple[str, ...] = ()
    everything: bool = False

    @property
    def request(self) -> Request:
        return Request(Kind.RENEW, "certs renew --all" if self.everything else "")

    @property
    def _up(self) -> Converge:
        return Converge(self.request, PlaybookRequest(builtin_playbook("up"), limit=self.limit))

    def needs(self, cluster: Cluster) -> Needs:
        return self._up.needs(cluster)

    def propose(self, run: Run) -> Proposal[None]:
        of_all = [operation for operation in run.taken_over if "--all" in operation.arguments]
        if self.everything:
            first = _first_run(run, of_all[-1]) if of_all else run.owner.run
            run = replace(
                run.with_target(first), cluster=replace(run.cluster, certificates_since=run_start_time(first))
            )
        elif of_all:
            run = replace(run, taken_over=tuple(other for other in run.taken_over if other not in of_all))
            run.emit(Note(f"{of_all[-1].description}; `kbootstrap resume` continues it", level="warning"))
        return replace(self._up.propose(run), health=run.cluster)


def _first_run(run: Run, unfinished: Unfinished) -> str:
    """Return the ID of the run since whose start certificates are kept."""
    first = unfinished.target or unfinished.run
    if not run.resumed and run_start_time(run.owner.run) - run_start_time(first) >= RESUME_WINDOW:
        return run.owner.run
    run.emit(Note(f"resuming the run that began at {unfinished.since}: certificates issued since then are kept"))
    return first
