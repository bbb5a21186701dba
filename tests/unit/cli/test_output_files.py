"""An output replaces an earlier output of its kind, and no other file."""

import os
import tarfile
from pathlib import Path
from types import SimpleNamespace

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.artifacts.archive import add_member
from kbootstrap.artifacts.bundles.writing import MANIFEST_NAME
from kbootstrap.cli.arguments import options
from kbootstrap.cli.commands import up
from kbootstrap.cli.commands.screen import Screen
from kbootstrap.cli.commands.upgrade import show_report
from kbootstrap.cli.main import run
from kbootstrap.cli.terminal.output import Output
from kbootstrap.drills.results.store import save_result
from kbootstrap.engine.plan import Plan
from kbootstrap.errors import PreflightFailed
from kbootstrap.operations.bundles import create
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.probes.reports.report import Report
from tests.support.drills.examples import observed, suite

KEY = "AGE-SECRET-KEY-1EXAMPLE\n"
WRITERS = (
    "plan --output",
    "backup runbook --output",
    "drill report --report",
    "drill report --junit",
    "drill report --metrics",
)


@pytest.fixture(autouse=True)
def cluster(inventory: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A cluster with backups, drill results and an empty plan. Longer work is refused with 5."""

    def refuse(*_: object, **__: object) -> None:
        raise PreflightFailed("the work has begun")

    with Path(inventory).open("a") as file:
        file.write(f"backup: {{recipients: [{pyrage.x25519.Identity.generate().to_public()}]}}\n")
    for result in suite():
        save_result(result)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(up, "plan_operation", lambda *_: SimpleNamespace(plan=Plan(builtin_playbook("up"), ())))
    monkeypatch.setattr(Screen, "operate", refuse)
    monkeypatch.setattr(create, "create_bundle", refuse)
    monkeypatch.setattr("kbootstrap.cli.commands.verify.verify_quickly", refuse)
    monkeypatch.setattr("kbootstrap.cli.commands.drill.run_drill", refuse)


@pytest.mark.parametrize("name", ["inventory.yml", "backup.key"])
@pytest.mark.parametrize(
    "command",
    [
        *WRITERS,
        "verify --quick --junit",
        "upgrade --report",
        "bundle create --output",
        "drill run apiserver-kill --report",
        "drill suite --no-verify --metrics",
    ],
)
def test_another_file_is_not_replaced(command: str, name: str, capsys: pytest.CaptureFixture[str]) -> None:
    Path("backup.key").write_text(KEY)
    before = Path(name).read_text()
    assert (run([*command.split(), name]), Path(name).read_text()) == (3, before)
    assert f"{name} is not replaced: it is not a" in capsys.readouterr().err


@pytest.mark.parametrize("command", WRITERS)
def test_an_empty_file_and_an_earlier_output_are_replaced(command: str) -> None:
    output = Path("output")
    output.touch()
    assert run([*command.split(), "output"]) == 0
    output.write_text(f"{output.read_text()}stale")
    assert run([*command.split(), "output"]) == 0
    assert not output.read_text().endswith("stale")


def test_an_output_of_another_kind_is_not_replaced() -> None:
    assert run(["plan", "--output", "plan.json"]) == 0
    saved = Path("plan.json").read_text()
    assert run(["upgrade", "--report", "plan.html"]) == 3
    assert Path("plan.json").read_text() == saved


def test_a_refused_upgrade_keeps_the_earlier_report() -> None:
    Path("upgrade.html").write_text("<!doctype html>\nearlier")
    assert run(["upgrade", "--report", "upgrade.html"]) == 5
    assert Path("upgrade.html").read_text().endswith("earlier")


@pytest.mark.parametrize(("name", "files"), [("r.html", ["r.html", "r.json"]), ("r.json", ["r.json"])])
def test_the_report_of_an_upgrade_replaces_an_earlier_one(name: str, files: list[str]) -> None:
    for title in ("The first", "The second"):
        show_report(Report.of(title, [], observed({"api": 0.1})), Path(name), Output(), json_=False)
    assert sorted(path.name for path in Path().glob("r.*") if "The second" in path.read_text()) == files


def test_metrics_do_not_replace_a_pipe() -> None:
    os.mkfifo("pipe")
    with os.fdopen(os.open("pipe", os.O_RDONLY | os.O_NONBLOCK)) as reader:
        options.write_atomically(Path("pipe"), "# HELP kbootstrap_drill_success\n")
        assert Path("pipe").is_fifo()
        assert reader.read() == "# HELP kbootstrap_drill_success\n"


def test_a_bundle_replaces_an_earlier_one_unless_it_builds_on_it(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("kbootstrap.cli.commands.bundle.open_bundle", lambda _: None)
    with tarfile.open("first.bundle", "w", format=tarfile.GNU_FORMAT) as archive:
        add_member(archive, MANIFEST_NAME, b"{}")
    assert run(["bundle", "create", "--output", "first.bundle"]) == 5
    assert run(["bundle", "create", "--output", "first.bundle", "--since", "./first.bundle"]) == 3
    assert "the new bundle omits its files" in capsys.readouterr().err
