"""A suite in production runs no drill that can lose data, and the commands say what each can lose."""

import json
from datetime import UTC, datetime
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest
import yaml

from kbootstrap.cli.main import run
from kbootstrap.drills.catalogue import DRILLS
from kbootstrap.drills.model.drill import Drill
from kbootstrap.drills.results.result import DrillResult, Verdict
from kbootstrap.model.load import load_inventory

ALLOWED = ("--yes-break-production", "demo")
LOSING = {
    "vip-holder-power-off",
    "control-plane-power-off",
    "worker-power-off",
    "disk-full",
    "cold-restart",
    "quorum-loss-restore",
}
PARTITIONS = {"partition", "partition-inbound", "partition-outbound", "control-plane-partition"}
WRITES = "quorum-loss-restore can lose every client's writes after its backup."


def edit(inventory: str, **sections: object) -> None:
    path = Path(inventory)
    path.write_text(yaml.safe_dump(yaml.safe_load(path.read_text()) | sections))


@pytest.fixture(autouse=True)
def equipped(inventory: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    """Give the cluster power control, backups and a second worker, and export the age key."""
    hosts = yaml.safe_load(Path(inventory).read_text())["hosts"]
    edit(
        inventory,
        hosts=hosts | {"w9": {"address": "198.18.0.99", "roles": ["worker"]}},
        power={"sysrq": True},
        backup={"recipients": [str(pyrage.x25519.Identity.generate().to_public())]},
    )
    monkeypatch.setenv("KBOOTSTRAP_AGE_IDENTITY", str(tmp_path / "backup.key"))


@pytest.fixture
def ran(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """The names of the drills that were started. They all pass."""
    names: set[str] = set()

    def run_drill(_cluster: object, drill: Drill, *_: object) -> DrillResult:
        names.add(drill.name)
        return DrillResult(drill.name, drill.title, "demo", f"r{len(names)}", datetime.now(UTC), 1.0, Verdict.PASSED)

    monkeypatch.setattr("kbootstrap.cli.commands.drill.run_drill", run_drill)
    return names


def suite(inventory: str, *words: str) -> int:
    """Run the command line that the timers of all releases have."""
    return run(["drill", "suite", "--inventory", inventory, *ALLOWED, "--no-verify", *words])


def test_a_suite_in_production_skips_what_can_lose_data(
    inventory: str, ran: set[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert suite(inventory) == 0
    assert not ran & LOSING
    assert ran >= {"etcd-leader-kill", "etcd-member-wipe", *PARTITIONS}
    errors = capsys.readouterr().err
    for name in LOSING:
        assert f"{name} is skipped: it can lose " in errors
        assert f"`kbootstrap drill run {name} --yes-break-production demo`" in errors


def test_a_suite_on_a_test_cluster_runs_them(inventory: str, ran: set[str]) -> None:
    edit(inventory, drills={"production": False})
    assert suite(inventory) == 0
    assert ran >= LOSING


@pytest.mark.parametrize(
    "settings",
    [
        {"kube_apiserver": {"extra_args": {"default-unreachable-toleration-seconds": "30"}}},
        {"kube_apiserver": {"extra_args": {"default-not-ready-toleration-seconds": 30}}},
        {"timeouts": {"scale": 4}},
    ],
)
def test_a_partition_that_can_evict_pods_is_skipped(inventory: str, ran: set[str], settings: dict[str, object]) -> None:
    edit(inventory, **settings)
    assert suite(inventory) == 0
    assert ran
    assert not ran & PARTITIONS


def test_a_suite_without_a_drill_does_not_pass(
    inventory: str, ran: set[str], capsys: pytest.CaptureFixture[str]
) -> None:
    others = [word for drill in DRILLS if drill.name != "disk-full" for word in ("--without", drill.name)]
    assert (suite(inventory, *others), ran) == (5, set())
    assert "the suite has no drill to run" in capsys.readouterr().err


def test_a_named_drill_runs_and_says_what_it_can_lose(
    inventory: str, ran: set[str], capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["drill", "run", "quorum-loss-restore", "-i", inventory, *ALLOWED]) == 0
    assert ran == {"quorum-loss-restore"}
    assert WRITES in capsys.readouterr().err


@pytest.mark.parametrize("words", [(), ("--dry-run",)])
def test_the_request_for_permission_comes_with_the_loss(
    inventory: str, capsys: pytest.CaptureFixture[str], words: tuple[str, ...]
) -> None:
    assert run(["drill", "run", "apiserver-kill", "quorum-loss-restore", "-i", inventory, *words]) == 5
    output = "".join(capsys.readouterr())
    assert WRITES in output
    assert "--yes-break-production demo" in output
    assert "apiserver-kill can lose" not in output


def test_a_dry_run_has_the_loss_in_its_summary(
    inventory: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("kbootstrap.cli.commands.drill.check_drills", lambda *_: None)
    assert run(["drill", "run", "quorum-loss-restore", "-i", inventory, *ALLOWED, "--dry-run", "--json"]) == 2
    assert WRITES in json.loads(capsys.readouterr().out)["summary"]


def test_the_list_says_what_each_drill_can_lose(inventory: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["drill", "list", "-i", inventory, "--json"]) == 0
    losing = {drill["name"] for drill in json.loads(capsys.readouterr().out) if drill["loses"]}
    assert losing == {*LOSING, "announcer-power-off", "quorum-loss-recover", "total-loss-restore"}


def test_every_power_cut_and_loss_of_quorum_declares_a_loss(inventory: str) -> None:
    cluster = load_inventory(Path(inventory))
    assert all(drill.loses(cluster) for drill in DRILLS if drill.cuts_power or drill.breaks_quorum)


@pytest.mark.parametrize("form", [("units",), ("cronjob", "--image", "kbootstrap:1")])
def test_a_schedule_says_what_it_will_skip(
    inventory: str, capsys: pytest.CaptureFixture[str], form: tuple[str, ...]
) -> None:
    assert run(["drill", "schedule", "0 4 * * 0", "-i", inventory, *ALLOWED, "--print", *form]) == 0
    output, errors = capsys.readouterr()
    assert "cold-restart is skipped: it can lose " in errors
    assert "is skipped" not in output
