"""`recover`: after etcd has lost its quorum for good, start a new etcd cluster from the newest data on any member.

That data becomes a snapshot, which is restored like a backup: on all reachable etcd hosts, with a new cluster ID and a
higher revision, and with the old data kept for an undo. A recovery can be killed at any point and run again.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path, PurePath, PurePosixPath

from kbootstrap.backups.archives.sources import HostDirectory
from kbootstrap.backups.archives.targets import target_sources
from kbootstrap.backups.serving.etcd import ETCD_BINARIES
from kbootstrap.backups.serving.on_host import HostScratch, host_scratch
from kbootstrap.backups.serving.placement import binaries_for_host
from kbootstrap.components.binaries import ETCD
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd.member_setup import member_setups
from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.engine.journal import current_time
from kbootstrap.errors import (
    Advice,
    HostsFailed,
    InvalidInput,
    PreflightFailed,
)
from kbootstrap.events import Note, reported_phase
from kbootstrap.facts.fact import Facts
from kbootstrap.health.status.status import Status, read_basic_status
from kbootstrap.hosts.remaining import cluster_without
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import quorum
from kbootstrap.operations.restore import survivors
from kbootstrap.operations.restore.earlier import Earlier, Progress, read_earlier, succeeding
from kbootstrap.operations.restore.foreign_hosts import reinstalled_hosts
from kbootstrap.operations.restore.liveness import require_lost, require_no_quorum
from kbootstrap.operations.restore.stages import (
    UNDO,
    abandon_hosts,
    advice_on_loss,
    any_hosts,
    command_without,
    data_stages,
    facts_of,
    gather,
    hosts_keys,
    propose_completion,
    send_stage,
)
from kbootstrap.operations.restore.start import start_stages
from kbootstrap.operations.restore.steps import STAGE
from kbootstrap.operations.restore.survivors import Survivor, newer_backups
from kbootstrap.operations.restore.validation import SPACES, SPARE_BYTES, require_free_space
from kbootstrap.operations.runner.proposal import Needs, Prompt, Proposal
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.artifacts import release_of
from kbootstrap.private import private_dir
from kbootstrap.records.admission import RESTORES
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.restore_record import RestoreRecord
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all


@dataclass(slots=True)
class Recover:
    """Abandons the hosts in `without`, and uses the newest data or that of `survivor`. `propose` sets the rest."""

    without: tuple[str, ...] = ()
    survivor: str | None = None
    earlier: Earlier | None = field(init=False, default=None)
    record: RestoreRecord = field(init=False)
    survivors: Sequence[Survivor] = field(init=False, default=())
    """The data on each etcd host that has any; empty if only the rest of `earlier` is done."""
    reinstalled: Sequence[str] = field(init=False, default=())
    """The hosts in `without` that are reachable, but have nothing of the cluster."""

    @property
    def request(self) -> Request:
        return Request(Kind.RECOVER)

    def needs(self, cluster: Cluster) -> Needs:
        members = [host.name for host in cluster_without(cluster, self.without).etcd_members]
        if self.survivor not in (None, *members):
            raise InvalidInput(f"--from {self.survivor} is not a remaining etcd host", hint=f"use {', '.join(members)}")
        return any_hosts(cluster, self.without)

    def propose(self, run: Run) -> Proposal:
        inventory, reachable = run.cluster, run.connections
        with reported_phase(run.emit, "quorum"):
            status = read_basic_status(inventory, reachable, run.unreachable)
            abandon_hosts(run, self.without)
            earlier = self.earlier = read_earlier(run)
        is_led = any(member and member.leader for name, member in status.members.items() if name in run.connections)
        is_own = earlier and earlier.record.survivor and self.survivor in (None, earlier.record.survivor)
        if earlier and is_own and is_led and earlier.is_replaced and earlier.is_taken_over(run):
            self.record = earlier.record
            # The command that resumes an earlier release's recovery does not name the abandoned hosts.
            former = [
                name for name in run.unreachable if run.cluster.host(name).is_etcd and name not in self.record.members
            ]
            abandon_hosts(run, former)
            self.without += tuple(former)
            self._offer_undo(run, inventory, len(earlier.with_previous_data))
            return propose_completion(run, inventory, earlier, self.without)
        self.reinstalled = reinstalled_hosts(inventory, reachable, self.without)
        self._require_outage(run, inventory, reachable, status)
        gathered = gather(run)
        pki = hosts_keys(run.cluster, gathered)
        snapshot = run.resources.enter_context(private_dir()) / survivors.SNAPSHOT
        chosen = self._fetch_newest(run, facts_of(gathered), status.emptied, snapshot)
        record = RestoreRecord(
            backup=f"the data of {chosen.host}",
            run=run.owner.run,
            began=current_time(),
            survivor=chosen.host,
            members=tuple(host.name for host in run.cluster.etcd_members),
        )
        self.record = succeeding(earlier, record)
        self._offer_undo(run, inventory, len(self.survivors))
        _warn_of_alternatives(run, self, chosen, quorum(len(inventory.etcd_members)))

        @contextmanager
        def checked_again() -> Iterator[None]:
            with reported_phase(run.emit, "quorum"):  # the lost hosts may have returned while the user was asked
                self._require_outage(run, inventory, run.connections, read_basic_status(inventory, run.connections))
            yield

        stages = [send_stage(run, snapshot), *data_stages(run, "restore", gathered, pki, self.record)]
        stages += start_stages(run, gathered, self.without)
        return Proposal(stages, Prompt.CLUSTER_NAME, around=checked_again, health=run.cluster)

    def _offer_undo(self, run: Run, inventory: Cluster, with_data: int) -> None:
        if with_data >= quorum(len(inventory.etcd_members)):  # fewer members cannot start with their former data
            run.request = replace(run.request, rollback=command_without(UNDO, self.without))

    def _require_outage(
        self, run: Run, inventory: Cluster, reachable: Mapping[str, Connection], status: Status
    ) -> None:
        """Raise unless the cluster is down, and exactly the hosts in `without` are lost."""
        earlier = self.earlier
        try:
            require_no_quorum(status, unfinished=bool(earlier and earlier.is_provisional))
        except PreflightFailed as error:
            if earlier and earlier.is_replaced and earlier.is_taken_over(run):
                error.hint = Advice("{} ends the unfinished restore, and keeps the current data", "resume")
            elif any(one.kind in RESTORES for one in run.taken_over):
                lost = [name for name in self.without if name not in reachable]  # the quorum may need the others
                error.hint = Advice("{} rolls back what is unfinished", command_without(UNDO, lost))
            raise
        if run.unreachable:
            raise HostsFailed(
                "some hosts cannot be reached; nothing was changed",
                [*run.unreachable.values()],
                hint="bring them back if you can. A host behind a network partition may still be serving: only if they"
                " are powered off and will not return with their data, " + advice_on_loss(run, run.request.arguments),
            )
        require_lost(inventory, {*self.without} - {*self.reinstalled}, reachable, status)

    def _sources(self, run: Run, seen: Mapping[str, Facts], emptied: Collection[str]) -> dict[str, PurePosixPath]:
        """Return the directory with each member's data, which an interrupted restore or recovery may have moved."""
        earlier, members = self.earlier, member_setups(run.cluster, run.connections)
        current = {name: member.data / "member" for name, member in members.items()}
        if earlier is None or not earlier.is_provisional:
            return {name: path for name, path in current.items() if seen[name][HAS_DATA] and name not in emptied}
        aside, survivor = earlier.record.aside / "member", earlier.record.survivor
        previous = {
            name: member.data / aside if name in earlier.aside else current[name]
            for name, member in members.items()
            if name in earlier.with_previous_data
        }
        copies = {name: path for name, path in current.items() if name in earlier.moved & earlier.with_data}
        has_no_new_host = survivor and {*members} <= {*earlier.record.members}
        if has_no_new_host and earlier.progress == Progress.HALTED and not self.survivor:  # keep the earlier choice
            return {survivor: previous[survivor]} if survivor in previous else copies or previous
        return previous or copies

    def _fetch_newest(self, run: Run, seen: Mapping[str, Facts], emptied: Collection[str], snapshot: Path) -> Survivor:
        """Examine the members' data and choose one's. Except in a dry run, fetch it into the file `snapshot`."""
        data, hosts = self._sources(run, seen, emptied), run.connections
        on_all(data, lambda name, member: _require_scratch_space(hosts[name], seen[name], member))
        with ExitStack() as stack:
            scratches = {name: stack.enter_context(host_scratch(hosts[name], 0)) for name in data if not run.dry_run}

            def examine(name: str, member: PurePosixPath) -> Survivor:
                with reported_phase(run.emit, "examine", name):
                    if run.dry_run:
                        is_aside = self.earlier and member.parent.match(str(self.earlier.record.aside))
                        status = None if is_aside else seen[name][etcd.STATUS]
                        survivor = survivors.read_survivor(hosts[name], member)
                        return replace(survivor, revision=status.revision if status else 0)
                    return survivors.take_snapshot(scratches[name], _etcd_binaries(run, scratches[name]), member)

            self.survivors = tuple(on_all(data, examine).values())
            chosen = survivors.choose_survivor(self.survivors, self.survivor)
            require_free_space(chosen.db_bytes, seen, run.cluster)
            if scratches:
                with reported_phase(run.emit, "fetch", chosen.host):
                    scratches[chosen.host].take_file(survivors.SNAPSHOT, snapshot)
        return chosen


def _require_scratch_space(host: Connection, facts: Facts, member: PurePosixPath) -> None:
    """Raise PreflightFailed unless a host has space for a copy of its member's directory, and for a snapshot of it."""
    sizes = host.run(f"du --summarize --bytes {member}; stat --format=%s {member}/snap/db").text
    needed = SPARE_BYTES + sum(int(line.split()[0]) for line in sizes.splitlines())
    space = facts[SPACES[STAGE]]
    if space.free_bytes < needed:
        raise PreflightFailed(
            f"{host.name}: {space.mount} has {space.free_bytes >> 20} MiB free, and a copy of etcd's data needs"
            f" {needed >> 20} MiB; nothing was changed",
            hint=f"free up space there, but keep {member}",
        )


def _etcd_binaries(run: Run, scratch: HostScratch) -> PurePath:
    """Return a directory on the host with working etcd binaries: the installed ones, or else uploaded ones."""
    installed = ETCD.path().parent
    if scratch.connection.run(f"cd {installed} && ./etcd --version && ./etcdctl version && ./etcdutl version").ok:
        return installed
    wanted = [release_of(run.cluster).ref(name) for name in ETCD_BINARIES]
    for name, file in binaries_for_host(run.cluster, scratch.connection, wanted, run.emit).items():
        scratch.connection.put_file(str(file), str(scratch.path(name)), mode=0o700)
    return scratch.directory


def _warn_of_alternatives(run: Run, recovery: Recover, chosen: Survivor, needed: int) -> None:
    """Warn if starting the members may be enough, or if backups are newer than the chosen data."""
    cluster, emit = run.cluster, run.emit
    intact = [one.host for one in recovery.survivors if not one.log_error and one.log.cluster == chosen.log.cluster]
    if len(intact) >= needed and not recovery.record.attempt:
        advice = "starting etcd there may be enough; `kbootstrap status` shows what keeps it down"
        emit(Note(f"a quorum of members has etcd's data ({', '.join(intact)}): {advice}", level="warning"))
    if not cluster.settings.backup.on:
        return
    hosts = [HostDirectory(run.connections[host.name]) for host in cluster.etcd_members]
    with reported_phase(emit, "backups"), target_sources(cluster, emit) as targets:
        if newer := newer_backups(cluster.name, chosen, [*targets, *hosts], emit):
            restore = " --without ".join(("kbootstrap restore --identity KEYFILE", *recovery.without))
            emit(Note(f"the backups are newer: {newer}; `{restore}` uses them instead", level="warning"))
