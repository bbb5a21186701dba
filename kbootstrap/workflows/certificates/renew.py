"""`certs renew`: run `up`, optionally treating certificates that are still valid as due."""

from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from itertools import takewhile

from kbootstrap.engine.journal import parse_entries
from kbootstrap.engine.lock import LockOwner, run_start_time
from kbootstrap.engine.plan import Plan
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.runs import HOST_JOURNAL, LastLines
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.converge import PlaybookRequest, converge
from kbootstrap.workflows.converge.dry_run import Preview, preview
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.history import PastRun, merge_runs
from kbootstrap.workflows.hosts.parallel import on_all

RESUME_WINDOW = timedelta(hours=6)
"""How long an interrupted run is resumed by the same command. After that, all certificates are reissued."""

_JOURNAL = LastLines(HOST_JOURNAL, 20)
"""The start and end entries of recent runs."""


def renew_certificates(
    cluster: Cluster, limit: tuple[str, ...], emit: Sink, *, everything: bool, dry_run: bool = False
) -> Plan | Preview:
    """Renew expiring certificates. With `everything`, renew all issued before this run, or the run it resumes."""

    def set_cutoff(cluster: Cluster, connections: Mapping[str, Connection], owner: LockOwner) -> Cluster:
        return replace(cluster, certificates_since=run_start_time(_first_run(connections, owner, emit)))

    goal = PlaybookRequest(builtin_playbook("up"), limit=limit)
    run = preview if dry_run else converge
    if not everything:
        return run(cluster, goal, emit, command="certs renew")
    return run(cluster, goal, emit, command="certs renew --all", before=set_cutoff)


def _first_run(connections: Mapping[str, Connection], owner: LockOwner, emit: Sink) -> str:
    """Return the ID of the renewal run to resume, or the current run's ID if there is none.

    That is the earliest in the latest series of unfinished runs of the same command, within RESUME_WINDOW.
    """

    def is_unfinished(run: PastRun) -> bool:
        is_failed_attempt = run.command == owner.command and run.outcome != "ok"
        return is_failed_attempt and run_start_time(owner.run) - run_start_time(run.run) < RESUME_WINDOW

    journals = on_all(connections, lambda _name, host: read_facts(host, (_JOURNAL,))[_JOURNAL])
    runs = merge_runs(entry for text in journals.values() for entry in parse_entries(text))
    unfinished = [*takewhile(is_unfinished, reversed(runs))]
    if not unfinished:
        return owner.run
    emit(Note(f"resuming the run that began at {unfinished[-1].at}: certificates issued since then are kept"))
    return unfinished[-1].run
