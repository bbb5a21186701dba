"""The `upgrade` and `reboot` commands: validation, options and inventory updates."""

import json
from pathlib import Path

import pytest

from kbootstrap.cli.main import run
from kbootstrap.engine.lock import new_owner
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import CheckFailed
from kbootstrap.events import ignore
from kbootstrap.guards.blockers import AllowedLosses
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.policy.skew import Installed
from kbootstrap.model.versions import Version
from kbootstrap.operations.runner import runner
from kbootstrap.operations.runner.proposal import Outcome, Proposal, Stage
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.upgrade.upgrade import Rollout, Upgrade, UpgradeOptions, UpgradeSummary
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import UpgradePath, rollout_stages
from tests.support.inventories import BASE
from tests.support.rollouts import ctx, everywhere, rollout, tasks_of

OLD, NEW = Version(1, 36, 4), Version(1, 37, 1)


@pytest.fixture
def inventory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    file = tmp_path / "inventory.yml"
    file.write_text(BASE)
    return file


@pytest.fixture
def block_hosts(monkeypatch: pytest.MonkeyPatch) -> None:
    """Fail any test that reaches the hosts."""

    def reach(*_arguments: object, **_more: object) -> None:
        raise AssertionError("the hosts were contacted")

    monkeypatch.setattr("kbootstrap.cli.commands.screen.run_operation", reach)


@pytest.mark.usefixtures("block_hosts")
@pytest.mark.parametrize(
    ("arguments", "output"),
    [
        (["upgrade", "--to", "1.37"], "--to: '1.37' is not a version: expected three numbers"),
        (["upgrade", "--to", "latest"], "--to: 'latest' is not a version"),
        (["upgrade", "--to", ""], "--to: '' is not a version"),
        (["upgrade", "--to", "1.37.1", "--rollback"], "specify --to or --rollback, not both"),
        (["upgrade", "--to", "", "--rollback"], "specify --to or --rollback, not both"),
        *(
            ([command, f"--batch={size}"], f"--batch: '{size}' is not a positive number or a percentage")
            for command in ("upgrade", "reboot")
            for size in ("0", "-1", "0%", "101%", "2 0%", "%", "two", "1.5", "", "²", "9" * 5000)
        ),
    ],
    ids=lambda value: " ".join(value)[:40] if isinstance(value, list) else "",
)
def test_invalid_options_are_rejected(
    arguments: list[str], output: str, inventory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run([*arguments, "-i", str(inventory)]) == 3
    out, err = capsys.readouterr()
    assert "Traceback" not in out + err
    assert output[:60] in " ".join(err.split())
    assert inventory.read_text() == BASE


@pytest.mark.usefixtures("block_hosts")
def test_a_refusal_as_json(inventory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["upgrade", "--to", "latest", "-i", str(inventory), "--json"]) == 3
    assert "'latest' is not a version" in json.dumps(json.loads(capsys.readouterr().out))


@pytest.mark.usefixtures("block_hosts")
@pytest.mark.parametrize("command", ["upgrade", "reboot"])
def test_a_missing_inventory(command: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run([command, "-i", str(tmp_path / "none.yml")]) == 3
    assert "there is no such file" in capsys.readouterr().err


class FakeUpgrade:
    """A fake upgrade that records its arguments."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.given: list[UpgradeOptions] = []
        self.fails = False
        cluster = ctx(3, 2)
        there: Installed = everywhere(cluster, OLD)
        book = builtin_playbook("upgrade")
        self.rollout = Rollout(
            UpgradePath(OLD, NEW),
            Plan(book, tasks_of(cluster, book, there, NEW)),
            tuple(rollout_stages(there, rollout(cluster, book, there, NEW), NEW)),
        )
        monkeypatch.setattr("kbootstrap.cli.commands.screen.run_operation", self.upgrade)

    def upgrade(self, cluster: Cluster, operation: Upgrade, operator: runner.Operator) -> Outcome:
        self.given.append(operation.options)
        self.batch = cluster.settings.upgrades.batch
        summary = UpgradeSummary(self.rollout, is_applied=not self.fails)
        started = Run(cluster, {}, operation.request, new_owner("upgrade"), ignore)
        operator.review(Proposal(started, [Stage(self.rollout.plan, lambda *_: None)], summary=summary))
        if self.fails:
            raise CheckFailed("node-ready did not pass within 120 s", host="w1")
        return Outcome(started, self.rollout.plan, summary)


@pytest.fixture
def fake(monkeypatch: pytest.MonkeyPatch) -> FakeUpgrade:
    return FakeUpgrade(monkeypatch)


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        ([], UpgradeOptions()),
        (["--to", "1.37.1"], UpgradeOptions(target=NEW)),
        (["--to", "v1.37.1"], UpgradeOptions(target=NEW)),
        (["--rollback"], UpgradeOptions(rollback=True)),
        (["--rollback"], UpgradeOptions(rollback=True)),
        (["--no-drain", "--no-probes"], UpgradeOptions(drain=False, probes=False)),
        (["--accept-removed-apis"], UpgradeOptions(accept_removed_apis=True)),
    ],
)
def test_options_reach_the_workflow(
    arguments: list[str], options: UpgradeOptions, fake: FakeUpgrade, inventory: Path
) -> None:
    assert run(["upgrade", "-i", str(inventory), "--no-verify", *arguments]) == 0
    assert fake.given == [options]


@pytest.mark.parametrize(
    ("output", "batch"), [([], ("50%",)), (["--batch", "2"], (2,)), (["--batch=1, 20%"], (1, "20%"))]
)
def test_the_worker_batch_size(output: list[str], batch: object, fake: FakeUpgrade, inventory: Path) -> None:
    """The command line overrides the inventory."""
    inventory.write_text(BASE + "upgrades: {batch: 50%}\n")
    assert run(["upgrade", "-i", str(inventory), "--no-verify", *output]) == 0
    assert fake.batch == batch


def test_the_inventory_version_is_updated(
    fake: FakeUpgrade, inventory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["upgrade", "-i", str(inventory), "--no-verify", "--to", "1.37.1"]) == 0
    assert inventory.read_text() == BASE.replace("1.36.4", "1.37.1")
    out = " ".join(capsys.readouterr().out.split())
    assert "runs Kubernetes 1.37.1" in out
    assert "Set kubernetes: 1.37.1" in out


def test_keep_inventory_leaves_the_version(fake: FakeUpgrade, inventory: Path) -> None:
    assert run(["upgrade", "-i", str(inventory), "--no-verify", "--keep-inventory"]) == 0
    assert inventory.read_text() == BASE


def test_an_unwritable_inventory_does_not_fail_the_upgrade(
    fake: FakeUpgrade, inventory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    text = BASE.replace("kubernetes: 1.36.4", "kubernetes: &version 1.36.4")
    inventory.write_text(text)
    assert run(["upgrade", "-i", str(inventory), "--no-verify"]) == 0
    assert inventory.read_text() == text
    assert "set kubernetes: 1.37.1 in it manually" in capsys.readouterr().err


def test_a_failure_leaves_the_inventory_unchanged(
    fake: FakeUpgrade, inventory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    fake.fails = True
    assert run(["upgrade", "-i", str(inventory), "--no-verify"]) == 7
    assert inventory.read_text() == BASE
    assert "node-ready did not pass" in capsys.readouterr().err


def test_a_plan_shows_changes_and_version_skew(
    fake: FakeUpgrade, inventory: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["upgrade", "-i", str(inventory), "--plan"]) == 2
    lines = [" ".join(line.split()) for line in capsys.readouterr().out.splitlines()]
    assert lines[0] == "Kubernetes 1.36.4 -> 1.37.1"
    assert "apiservers 3 - cp1 -> cp2 -> cp3" in lines
    assert "apiservers cp1 1.36.4 1.37.1 1.36.4 1.36.4 1.36.4 1.36.4" in lines
    assert "workers w2 1.37.1 1.37.1 1.37.1 1.37.1 1.37.1" in lines
    assert lines[-1] == "19 changes on 5 hosts."
    assert inventory.read_text() == BASE


def test_a_plan_as_json(fake: FakeUpgrade, inventory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["upgrade", "-i", str(inventory), "--plan", "--json"]) == 2
    value = json.loads(capsys.readouterr().out)
    assert (value["from"], value["to"]) == ("1.36.4", "1.37.1")
    assert [(stage["phase"], *stage["hosts"]) for stage in value["stages"]][:2] == [
        ("apiservers", "cp1"),
        ("apiservers", "cp2"),
    ]
    assert value["stages"][-1]["installed"]["w2"] == {"kubelet": "1.37.1", "kube-proxy": "1.37.1"}


@pytest.mark.parametrize("command", ["reboot", "patch", "upgrade", "upgrade --plan", "upgrade --dry-run"])
def test_allowed_losses_reach_the_drains(command: str, inventory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(_cluster: Cluster, _operation: object, operator: runner.Operator) -> None:
        assert operator.allowed == AllowedLosses(force=True, delete_emptydir_data=True)
        raise CheckFailed("far enough")

    monkeypatch.setattr("kbootstrap.cli.commands.screen.run_operation", refuse)
    assert run([*command.split(), "-i", str(inventory), "--force", "--delete-emptydir-data"]) == 7
