"""`drill history`, `report` and `schedule` on the command line."""

import json
from pathlib import Path
from xml.etree import ElementTree

import pytest
import yaml

from kbootstrap.cli.commands.drill_reports import ReportFiles, require_writable
from kbootstrap.cli.main import run
from kbootstrap.drills.results.store import drills_dir, save_result
from kbootstrap.errors import CommandFailed, InvalidInput
from kbootstrap.model.cluster import Sudo
from kbootstrap.operations.schedules import find_installation, host_of
from kbootstrap.operations.timers import RemoteSystemd
from tests.support.drills.examples import suite
from tests.support.fakes import FakeConnection
from tests.support.preflight_facts import cluster

RUN = "20261121-100000-abcd"
ALLOWED = ("--yes-break-production", "demo")


@pytest.fixture
def drilled(inventory: str) -> str:
    """The inventory of a cluster with drill results on this machine."""
    for result in suite():
        save_result(result)
    return inventory


def test_history(drilled: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["drill", "history", "-i", drilled, "--json", "--faults-per-year", "4"]) == 0
    value = json.loads(capsys.readouterr().out)
    assert [one["drill"] for one in value["drills"]] == sorted({result.drill for result in suite()})
    assert value["together"]["mttf_seconds"] == pytest.approx(365.25 * 86_400 / (4 * 4))
    assert run(["drill", "history", "-i", drilled, "--drill", "vip-power-off"]) == 0
    output = capsys.readouterr().out
    assert "vip-power-off" in output
    assert "member-wipe" not in output


def test_no_history(inventory: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["drill", "history", "-i", inventory]) == 0
    assert "No drill results on this machine" in capsys.readouterr().out


def test_a_report_is_regenerated(drilled: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    html, junit, metrics = tmp_path / "r.html", tmp_path / "j.xml", tmp_path / "m.prom"
    files = ["--report", str(html), "--junit", str(junit), "--metrics", str(metrics)]
    assert run(["drill", "report", RUN, "-i", drilled, *files]) == 0
    assert "2 passed, 2 failed" in capsys.readouterr().out
    assert "<svg" in html.read_text()
    assert len(ElementTree.parse(junit).findall(".//testcase")) == 6
    assert 'kbootstrap_drill_success{cluster="demo",drill="vip-power-off"} 1' in metrics.read_text()
    assert metrics.stat().st_mode & 0o777 == 0o644
    assert [path.name for path in tmp_path.iterdir() if path.name.startswith(".")] == []


def test_a_json_report_is_one_line(drilled: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["drill", "report", "-i", drilled, "--json"]) == 0
    (line,) = capsys.readouterr().out.splitlines()
    value = json.loads(line)
    assert value["html"] == str(drills_dir("demo") / f"{RUN}.html")
    assert len(value["results"]) == 6


def test_a_report_without_results_fails(inventory: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert run(["drill", "report", "-i", inventory]) == InvalidInput.exit_code
    assert "no drill result is stored for the run latest" in capsys.readouterr().err


def test_an_unwritable_path_fails_early(tmp_path: Path) -> None:
    require_writable(ReportFiles(tmp_path / "r.html", None, tmp_path / "m.prom"))
    with pytest.raises(InvalidInput, match="cannot be written"):
        require_writable(ReportFiles(junit=tmp_path / "none" / "j.xml"))


def test_units_can_be_printed(inventory: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["0 4 * * 0", "--print", "units", "--metrics", "/var/lib/node/d.prom", "--on-failure", "page.service"]
    words += ["--identity", "/etc/kbootstrap/backups.key"]
    assert run(["drill", "schedule", "-i", inventory, *ALLOWED, *words]) == 0
    output = capsys.readouterr().out
    assert (
        f'"drill" "suite" "--inventory" "{inventory}" "--yes-break-production" "demo" "--identity" "/etc/kb' in output
    )
    assert '"--metrics" "/var/lib/node/d.prom"' in output
    assert "OnCalendar=Sun *-*-* 04:00:00" in output
    assert "Persistent=false" in output
    assert "OnFailure=kbootstrap-drill-demo-failed.service page.service" in output
    assert "KillSignal=SIGINT" in output


def test_a_cronjob_can_be_printed(inventory: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = ["30 5 * * 6", "--print", "cronjob", "--image", "registry.example/kbootstrap:1"]
    assert run(["drill", "schedule", "-i", inventory, *ALLOWED, *words]) == 0
    claim, job = yaml.safe_load_all(capsys.readouterr().out)
    spec = job["spec"]
    assert (spec["schedule"], spec["concurrencyPolicy"]) == ("30 5 * * 6", "Forbid")
    pod = spec["jobTemplate"]["spec"]["template"]["spec"]
    (container,) = pod["containers"]
    assert container["command"][:5] == ["kbootstrap", "drill", "suite", "--inventory", "/etc/kbootstrap/inventory.yml"]
    assert pod["volumes"][1]["persistentVolumeClaim"]["claimName"] == claim["metadata"]["name"]


@pytest.mark.parametrize(
    ("words", "output"),
    [
        (["--print", "units"], "a schedule is required"),
        (["--print", "cronjob", "0 4 * * 0"], "needs an image"),
        (["--print", "cronjob", "--image", "x"], "a CronJob needs a cron expression"),
        (["0 4 * * 0", "--metrics", "here.prom"], "not an absolute path"),
        (["0 4 * * 0", "--identity", "backups.key"], "--identity: backups.key is not an absolute path"),
        (["0 4 * * 0", "--host", "cp1"], "is a host of the cluster"),
        (["0 4 * * 0", "--host", "a b"], "is not [user@]host[:port]"),
        (["0 4 * * 0", "--without", "nonsense"], "nonsense"),
    ],
)
def test_invalid_options_are_rejected(
    words: list[str], output: str, inventory: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(["drill", "schedule", "-i", inventory, *ALLOWED, *words]) != 0
    assert output in capsys.readouterr().err


def test_scheduling_on_production_needs_permission(inventory: str) -> None:
    assert run(["drill", "schedule", "-i", inventory, "0 4 * * 0", "--print", "units"]) == 5


def test_the_operations_host_uses_the_cluster_ssh_settings() -> None:
    host = host_of(cluster(), "ada@ops1:2222")
    assert (host.ssh_address, host.ssh.user, host.ssh.port, host.ssh.sudo) == ("ops1", "ada", 2222, Sudo.NOPASSWD)
    assert host_of(cluster(), "ops1").ssh == cluster().hosts[0].ssh


def test_no_timer_is_installed_on_a_host_that_cannot_run_drills() -> None:
    host = FakeConnection("ops1")
    host.expect("command -v kbootstrap", "/usr/local/bin/kbootstrap\n")
    host.expect("/usr/local/bin/kbootstrap validate --inventory '/srv/a b.yml'")
    host.expect("/usr/local/bin/kbootstrap validate --inventory '/srv/a b.yml'", exit_code=3, stderr="no such file")
    made = find_installation(Path("/srv/a b.yml"), RemoteSystemd(host))
    assert made.command("drill suite", "--without", "x") == (
        "/usr/local/bin/kbootstrap", "drill", "suite", "--inventory", "/srv/a b.yml", "--without", "x",
    )  # fmt: skip
    with pytest.raises(CommandFailed, match="the inventory cannot be used on the host"):
        find_installation(Path("/srv/a b.yml"), RemoteSystemd(host))
