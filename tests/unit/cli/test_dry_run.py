"""`--dry-run` only reads, and refuses what the real run refuses.

The fake hosts fail the test on any command that is not declared, and only reads are declared.
"""

import json
import re
import secrets
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import Mock

import pytest

from kbootstrap.cli.commands import registry
from kbootstrap.cli.main import run
from kbootstrap.drills.run import runner as drills
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.engine.selectors import is_selected
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.maintenance import MAINTENANCE
from kbootstrap.facts.system.boot import RebootDue
from kbootstrap.formats import to_value
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.membership import Member, MemberState
from kbootstrap.model.versions import Version
from kbootstrap.steps.step import Change
from kbootstrap.workflows.backups import operations
from kbootstrap.workflows.certificates.renew import _JOURNAL
from kbootstrap.workflows.converge import converge, dry_run
from kbootstrap.workflows.converge.away import Targets
from kbootstrap.workflows.converge.converge import PlaybookRequest
from kbootstrap.workflows.converge.playbooks import builtin_playbook
from kbootstrap.workflows.converge.versions import UpgradePath
from kbootstrap.workflows.guards import blockers
from kbootstrap.workflows.hosts import access, leaders
from kbootstrap.workflows.hosts.restore_record import RestoreRecord
from kbootstrap.workflows.nodes import assessment, preview, resume
from kbootstrap.workflows.reset import reset
from kbootstrap.workflows.restore import database, planner, restore, undo
from kbootstrap.workflows.restore.validation import Loss
from kbootstrap.workflows.upgrade import upgrade
from tests.fakes import FakeConnection, UndeclaredCommand
from tests.unit.model.inventories import BASE
from tests.unit.workflows.guards.stage import BOUNDARY, expect_facts
from tests.unit.workflows.guards.workload import FakeApi, expect_workload, pod

NAMES = ("cp1", "cp2", "cp3", "w1")
HOSTS = "hosts:\n" + "".join(
    f"  {name}: {{address: 198.18.0.{number}, roles: [{'worker' if name == 'w1' else 'control-plane'}]}}\n"
    for number, name in enumerate(NAMES, 11)
)
RESTART = Change("restart kubelet", "systemctl restart kubelet", "kubelet", disrupts=True)
RECORD = RestoreRecord(backup="b1", run="r1", began="2026-11-21")
HEALTH_CHECK = re.compile(r".*(endpoint status --cluster|/readyz).*", re.DOTALL)

COMMANDS = [
    "up",
    "playbook run playbook.yml",
    "certs renew",
    "certs renew --all",
    "reboot",
    "upgrade",
    "node drain w1",
    "node resume w1",
    "node remove w1",
    "node replace w1 --force",
    "reset",
    "restore --identity key",
    "restore --undo",
    "registry clean",
]


class World:
    """A cluster of fake hosts. Planning is replaced: each run has `change` pending on w1."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> None:
        self.directory, self.capsys = directory, capsys
        self.hosts: dict[str, FakeConnection] = {}
        self.pods, self.lock, self.marked, self.is_healthy = pod("web-1"), "", "", True
        self.change: Change | None = RESTART
        self.planned: list[Cluster] = []
        (directory / "inventory.yml").write_text(BASE[: BASE.index("hosts:")] + HOSTS)
        (directory / "playbook.yml").write_text("name: own\nphases: [{phase: nodes, rolling: true, around: [drained]}]")
        (directory / "key").touch(0o600)
        monkeypatch.chdir(directory)
        monkeypatch.setenv("XDG_STATE_HOME", str(directory / "state"))
        monkeypatch.setattr(secrets, "token_hex", lambda _bytes: BOUNDARY)
        archive = SimpleNamespace(manifest=MANIFEST)
        backup = SimpleNamespace(archive=archive, where="cp1")
        members = tuple(Member(name, MemberState.HEALTHY, id=number) for number, name in enumerate(NAMES[:3]))
        replacements: Mapping[Any, Mapping[str, object]] = {
            access: {"connect_all": self.connect},
            blockers: {"read_facts": FakeApi()},
            converge: {"check_and_plan": self.check_and_plan},
            dry_run: {"check_and_plan": self.check_and_plan},
            resume: {"check_and_plan": self.check_and_plan},
            leaders: {"LEADERS": {"etcd-leader": lambda host: host.name == "cp1"}},
            upgrade: {"_prepare": self.rollout},
            assessment: {
                "connect_and_assess": lambda _cluster, order: assessment.NodeAssessment(
                    order, members, order.names, (), ()
                )
            },
            registry: {"_with_registry": lambda cluster: cluster},
            preview: {"gather_and_preflight": nothing},
            reset: {
                "plan_reset": lambda cluster, hosts, book, _, run: reset.PreparedReset(
                    cluster, hosts, plan(book), (), run
                )
            },
            planner: {"plan_restore": lambda _ready, book: SimpleNamespace(plan=plan(book))},
            undo: {
                "gather_initial_facts": lambda *_: {},
                "_record": lambda _: (RECORD, True),
                "_require_quorum": nothing,
                "gather_pki": lambda *_: "keys",
            },
            database: {"scratch_here": Mock(side_effect=database.NotRunnableHere("this machine cannot run etcdutl"))},
            restore: {
                "open_backup": lambda *_: nullcontext(backup),
                "_unfinished_restore": nothing,
                "require_versions": nothing,
                "gather_and_preflight": lambda *_: {},
                "_validate": restorable,
            },
        }
        for module, attributes in replacements.items():
            for name, value in attributes.items():
                monkeypatch.setattr(module, name, value)

    def connect(self, hosts: Any, **_options: object) -> dict[str, FakeConnection]:
        self.hosts = {host.name: FakeConnection(host.name) for host in hosts}
        for name, host in self.hosts.items():
            expect_facts(host, {dry_run.LOCK: self.lock.encode()})
            expect_facts(host, {RebootDue(): b"run=r0\n" if name == self.marked else b"run=\n"})
            expect_facts(host, {_JOURNAL: b""})
            expect_facts(host, {MAINTENANCE: b"{}"})
            expect_workload(host, self.pods)
            host.expect(HEALTH_CHECK, exit_code=0 if self.is_healthy else 1)
        return dict(self.hosts)

    def check_and_plan(self, cluster: Cluster, _hosts: object, goal: PlaybookRequest, _emit: object) -> SimpleNamespace:
        self.planned.append(cluster)
        pending = (self.change,) if self.change else ()
        tasks = (
            Task(phase.phase, host.name, pending if is_pending else (), serving=True)
            for phase in goal.playbook.phases
            for host in cluster.hosts
            if is_selected(phase.hosts, cluster, host)
            for is_pending in [host.name == "w1" and phase.phase in ("nodes", "workers")]
        )
        return SimpleNamespace(plan=Plan(goal.playbook, tuple(tasks)))

    def rollout(self, hosts: Targets, *_arguments: object) -> tuple[upgrade.Rollout, object, Cluster]:
        cluster = hosts.cluster
        found = self.check_and_plan(cluster, None, PlaybookRequest(builtin_playbook("upgrade")), None)
        return upgrade.Rollout(UpgradePath(cluster.kubernetes, Version(1, 37, 1)), found.plan, ()), found, cluster

    def run(self, command: str) -> tuple[int, str]:
        code = run(command.split())
        return code, self.capsys.readouterr().out

    @contextmanager
    def lockable(self, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
        """Let a real run take the lock, and write and remove its reboot markers."""

        def connect(hosts: Any, **_options: object) -> dict[str, FakeConnection]:
            for host in self.connect(hosts).values():
                host.expect(re.compile(".*(flock|reboot-due).*"), "held")
            return dict(self.hosts)

        with monkeypatch.context() as patch:
            patch.setattr(access, "connect_all", connect)
            yield


MANIFEST = SimpleNamespace(
    id="b1", made=datetime(2026, 11, 21, tzinfo=UTC), host="cp1", revision=9, db_bytes=1, etcd="3.6", kubernetes="1.36"
)


def nothing(*_arguments: object) -> None:
    """Stand in for a check that passes."""


def plan(playbook: Any) -> Plan:
    return Plan(playbook, (Task(playbook.phases[0].phase, "w1", (RESTART,)),))


def restorable(
    cluster: Cluster, backup: Any, _request: str, hosts: Any, looks: Any, held: Any, **_options: bool
) -> restore.PreparedRestore:
    keys: Any = Facts()
    lost = Loss(60, running=True, revisions=42)
    return restore.PreparedRestore(
        cluster, backup.archive, backup.where, hosts, looks, keys, RECORD, lost, False, False, held
    )


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> World:
    return World(tmp_path, monkeypatch, capsys)


@pytest.mark.parametrize("command", COMMANDS)
def test_a_dry_run_only_reads(command: str, world: World) -> None:
    inventory = (world.directory / "inventory.yml").read_text()
    assert world.run(f"{command} --dry-run")[0] == 2
    code, out = world.run(f"{command} --dry-run --json")
    assert code == 2
    assert "drains" in json.loads(out)
    assert not any(host.written for host in world.hosts.values())
    assert (world.directory / "inventory.yml").read_text() == inventory
    assert not [*world.directory.glob("state/**/*.jsonl")]


def test_the_fake_hosts_reject_a_real_run(world: World) -> None:
    with pytest.raises(UndeclaredCommand, match="flock"):
        converge.converge(_cluster(world), PlaybookRequest(builtin_playbook("up")), nothing, command="up")


def _cluster(world: World) -> Cluster:
    world.run("up --dry-run")
    return world.planned[0]


@pytest.mark.parametrize("command", COMMANDS)
def test_a_locked_cluster_is_refused(command: str, world: World) -> None:
    world.lock = f"7 {json.dumps(to_value(new_owner('upgrade')))}"
    assert world.run(f"{command} --dry-run")[0] == 6


@pytest.mark.parametrize("command", ["reboot --only-needed", "upgrade", "node drain w1", "playbook run playbook.yml"])
def test_a_blocked_drain_is_refused_as_in_the_real_run(
    command: str, world: World, monkeypatch: pytest.MonkeyPatch
) -> None:
    world.pods = pod("alone", kind="")
    with world.lockable(monkeypatch):
        real = world.run(f"{command} --json")
    assert real[0] == 5
    assert world.run(f"{command} --dry-run --json") == real
    assert world.run(f"{command} --dry-run --force")[0] == 2


def test_upgrade_plan_only_warns_of_a_blocked_drain(world: World) -> None:
    world.pods = pod("alone", kind="")
    code, out = world.run("upgrade --plan")
    assert code == 2
    assert "Drain w1, evicting default/alone" in out


@pytest.mark.parametrize("command", ["reboot", "upgrade"])
def test_an_unhealthy_control_plane_fails_the_dry_run(command: str, world: World) -> None:
    world.is_healthy = False
    assert world.run(f"{command} --dry-run")[0] == 7


def test_unconfirmed_data_loss_is_refused_or_withheld(world: World) -> None:
    world.change = Change("delete the claim", "true", "claim", losses=("the claim",), required=True)
    assert world.run("up --dry-run --yes")[0] == 5
    assert world.run("up --dry-run --allow-data-loss")[0] == 2
    world.change = Change("delete the claim", "true", "claim", losses=("the claim",))
    code, out = world.run("up --dry-run --json")
    assert (code, json.loads(out)["changes"], json.loads(out)["withheld"]) == (2, 0, ["the claim"])


def test_a_stale_saved_plan_is_refused(world: World) -> None:
    assert world.run("plan --out saved.plan")[0] == 2
    assert world.run("up --plan saved.plan --dry-run")[0] == 2
    world.change = None
    assert world.run("up --plan saved.plan --dry-run")[0] == 1


@pytest.mark.parametrize("command", ["up --dry-run", "certs renew --plan", "reboot --only-needed --plan"])
def test_nothing_to_do_is_success(command: str, world: World) -> None:
    world.change = None
    assert world.run(command) == (0, "Nothing to change.\nDry run: nothing was changed.\n")


def test_reboots_are_listed_in_order_with_the_etcd_leader_last(world: World) -> None:
    world.change = None
    value = json.loads(world.run("reboot --plan --json")[1])
    assert value["restarts"] == {"reboot the host": ["cp2", "cp3", "cp1", "w1"]}
    assert [*value["drains"].items()] == [("cp2", []), ("cp3", []), ("cp1", []), ("w1", ["default/web-1"])]


def test_a_resumed_reboot_adds_no_hosts(world: World) -> None:
    world.marked = "w1"
    assert [*json.loads(world.run("reboot --plan --json")[1])["drains"]] == ["w1"]


def test_renewing_all_certificates_is_planned_with_a_cutoff(world: World) -> None:
    world.run("certs renew --all --plan")
    assert world.planned[0].certificates_since is not None


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("node remove w1", "Drain w1, evicting default/web-1"),
        ("restore --identity key", "All writes since the backup will be lost: 42 revisions"),
        ("restore --undo", "before the restore of b1"),
        ("reset", "All its data will be lost"),
    ],
)
def test_the_consequences_are_shown(command: str, expected: str, world: World) -> None:
    assert expected in world.run(f"{command} --plan")[1]
    assert expected.split()[-1] in world.run(f"{command} --plan --json")[1]


def test_a_drill_needs_permission_and_a_steady_cluster(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    state = SimpleNamespace(problems=())
    monkeypatch.setattr(drills, "check_health", lambda *_: state)
    monkeypatch.setattr(drills, "GRACE_SECONDS", 0)
    command = f"drill run apiserver-stop --dry-run --yes-break-production {_cluster(world).name}"
    assert world.run("drill run apiserver-stop --dry-run")[0] == 5
    assert world.run(command)[0] == 2
    state.problems = ("cp1: etcd is down",)
    assert world.run(command)[0] == 5


def test_backup_prune_plan_keeps_its_exit_code(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operations, "prune_backups", lambda *_, dry_run: [("cp1", "b1")] if dry_run else pytest.fail())
    assert [world.run(f"backup prune {flag}")[0] for flag in ("--dry-run", "--plan")] == [2, 0]
