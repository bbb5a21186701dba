"""When a unit is started, restarted, or only enabled."""

from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.units import NO_UNIT, STAMPS, UnitState, UnitStatus
from kbootstrap.steps.unit import RetiredUnit, Unit
from tests.support.local_host import due, shell

CONFIG = PurePosixPath("/etc/etcd/etcd.conf")
UNIT = Unit("etcd.service", (CONFIG,))
HEALTHY = UnitStatus(True, "active", "running", "enabled", False, stamp="1", inputs="1")


def title(status: UnitStatus, touched: frozenset[PurePosixPath] = frozenset()) -> str | None:
    change = UNIT.diff(Facts({UnitState(UNIT.name, UNIT.inputs): status}), touched)
    return change.title if change else None


@pytest.mark.parametrize(
    ("status", "expected"),
    [
        pytest.param(HEALTHY, None, id="healthy"),
        pytest.param(replace(HEALTHY, enabled="disabled"), "enable etcd.service", id="not enabled: nothing restarts"),
        pytest.param(replace(HEALTHY, stamp="0"), "restart etcd.service", id="started with other files"),
        pytest.param(replace(HEALTHY, stamp="0", enabled="disabled"), "restart etcd.service", id="both"),
        pytest.param(replace(HEALTHY, active="inactive", sub="dead"), "start etcd.service", id="stopped"),
        pytest.param(
            replace(HEALTHY, sub="auto-restart", active="activating"), "start etcd.service", id="keeps failing"
        ),
        pytest.param(
            replace(HEALTHY, sub="auto-restart", active="activating", ran_seconds=90),
            None,
            id="ended once, and comes back",
        ),
    ],
)
def test_action_for_each_unit_state(status: UnitStatus, expected: str | None) -> None:
    assert title(status) == expected


def test_a_file_that_is_about_to_change() -> None:
    assert title(HEALTHY, frozenset({CONFIG})) == "restart etcd.service"


def test_enabling_leaves_the_stamp_and_the_service_alone() -> None:
    change = UNIT.diff(Facts({UnitState(UNIT.name, UNIT.inputs): replace(HEALTHY, enabled="disabled")}), frozenset())
    assert change is not None
    assert change.script == "systemctl enable --quiet etcd.service"


@pytest.mark.parametrize(("shown", "reloads"), [("loaded no", 0), ("loaded yes", 1), ("not-found no", 1), ("", 1)])
def test_a_new_unit_needs_a_daemon_reload_only_if_systemd_missed_it(tmp_path: Path, shown: str, reloads: int) -> None:
    change = UNIT.diff(Facts({UnitState(UNIT.name, UNIT.inputs): NO_UNIT}), frozenset())
    assert change is not None
    log = tmp_path / "calls"
    stub = f'systemctl() {{ echo "$*" >>{log}; [ "$1" != show ] || printf "%s\\n" {shown}; }}\n'
    assert shell(stub + change.script.replace(str(STAMPS), f"{tmp_path}/stamps"), "-eu").ok
    calls = log.read_text().splitlines()
    assert calls[0] == "--root=/ enable --quiet etcd.service"
    assert calls.count("daemon-reload") == reloads
    assert calls[-1] == "restart etcd.service"


def test_a_unit_that_runs_without_its_file_is_reloaded() -> None:
    lost = replace(HEALTHY, loaded=False, enabled="")
    change = UNIT.diff(Facts({UnitState(UNIT.name, UNIT.inputs): lost}), frozenset({CONFIG}))
    assert change is not None
    assert "systemctl enable --quiet etcd.service\n" in change.script


@pytest.mark.parametrize("killed", [True, False])
def test_a_retired_unit_is_removed_and_a_foreign_one_is_kept(tmp_path: Path, killed: bool) -> None:
    unit, config, directory = tmp_path / "x.service", tmp_path / "x.conf", tmp_path / "x"
    directory.mkdir()
    config.write_text("a: b")
    step = RetiredUnit(PurePosixPath(unit), (PurePosixPath(config), PurePosixPath(directory)))
    unit.write_text("[Service]\nExecStart=/usr/bin/theirs\n")
    assert due(step) is None
    unit.write_text("# Written by kbootstrap\n")
    change = due(step)
    assert change is not None
    stub = f'systemctl() {{ echo "$*" >>{tmp_path}/calls; [ "$1" = disable ] || {"exit 1" if killed else ":"}; }}\n'
    if killed:
        shell(stub + change.script.partition("rm -f")[0], "-eu")
        assert due(step) is not None
    assert shell(stub.replace("exit 1", ":") + change.script, "-eu").ok
    assert {path.name for path in tmp_path.iterdir()} == {"calls"}
    assert "disable --now --quiet x.service" in (tmp_path / "calls").read_text()
    assert "reset-failed x.service" in (tmp_path / "calls").read_text()
    assert due(step) is None
