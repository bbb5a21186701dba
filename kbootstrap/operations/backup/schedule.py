"""`backup schedule`: when hosts take backups."""

import os
from dataclasses import dataclass, replace
from pathlib import Path

from kbootstrap.backups.hosts import require_configured
from kbootstrap.errors import InvalidInput
from kbootstrap.events import ignore
from kbootstrap.facts.installed.inventory import INVENTORY
from kbootstrap.facts.system.paths import PathState
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_document
from kbootstrap.model.yaml.document import BYTE_ORDER_MARK, parse_document
from kbootstrap.model.yaml.edit import replace_text, with_schedule
from kbootstrap.operations.backup.install import InstallBackups
from kbootstrap.operations.runner.converge import PlaybookRequest
from kbootstrap.operations.runner.proposal import Needs, Operation, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.timers import calendar_expression
from kbootstrap.operations.up import Converge
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.private import private_dir
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection

_NEXT = "Next elapse: "


@dataclass(frozen=True, slots=True)
class ScheduleBackups:
    """Writes a schedule (None: off) to the inventory file, and applies it to the hosts.

    The summary is the time of the next backup.
    """

    file: Path
    schedule: str | None
    request = Request(Kind.BACKUP_SETUP)

    def needs(self, cluster: Cluster) -> Needs:
        if self.schedule is not None:
            require_configured(cluster)
        return self._installation(cluster).needs(cluster)

    def propose(self, run: Run) -> Proposal[str]:
        next_run = "" if self.schedule is None else _next_run(next(iter(run.connections.values())), self.schedule)
        edits = []
        if text := with_schedule(self.file, self.schedule):
            edits.append(action("inventory", f"edit {self.file}", lambda _run: replace_text(self.file, text)))
        if applied := self._applied_with_schedule(run):
            run = run.of(applied)
        elif text:
            edited = self._load(text)
            settings = run.cluster.settings.model_copy(update={"backup": edited.settings.backup})
            run = replace(run, cluster=replace(run.cluster, settings=settings, inventory=edited.inventory))
        return Proposal(run, [*edits, *self._installation(run.cluster).propose(run).stages], summary=next_run)

    def _applied_with_schedule(self, run: Run) -> Cluster | None:
        """Return the cluster as its hosts have it, with the schedule. The file's other edits wait for `up`.

        None if the file is what there is to apply: `up` does not manage the hosts, or has installed no backups.
        """
        cluster = run.cluster
        copies = (facts[PathState(INVENTORY)].content for facts in run.records.values())
        if not layout_of(cluster).supports("up") or not (stored := next(filter(None, copies), None)):
            return None
        if not self._load(stored.decode()).settings.backup.on:
            return None
        with private_dir() as directory:
            (copy := directory / self.file.name).write_bytes(stored)
            applied = self._load(with_schedule(copy, self.schedule) or stored.decode())
        hosts = tuple(host for host in applied.hosts if any(host.name == listed.name for listed in cluster.hosts))
        return replace(
            cluster, hosts=hosts, kubernetes=applied.kubernetes, settings=applied.settings, inventory=applied.inventory
        )

    def _load(self, text: str) -> Cluster:
        document = parse_document(text.removeprefix(BYTE_ORDER_MARK).replace("\r\n", "\n"), self.file)
        return load_document(document, environ=os.environ, known=None, local=False, emit=ignore, files=False)

    def _installation(self, cluster: Cluster) -> Operation[None]:
        if not layout_of(cluster).supports("up"):
            return InstallBackups(self.request)
        return Converge(self.request, PlaybookRequest(builtin_playbook("backup")))


def _next_run(host: Connection, schedule: str) -> str:
    """Return the schedule's next run according to a host's systemd. Raises InvalidInput if systemd rejects it."""
    result = host.run(sh(t"LC_ALL=C systemd-analyze calendar -- {calendar_expression(schedule)}"))
    if not result.ok:
        raise InvalidInput(f"{schedule!r} is not a calendar event: {result.errors}", hint="see man systemd.time")
    return next((line.strip().removeprefix(_NEXT) for line in result.text.splitlines() if _NEXT in line), "never")
