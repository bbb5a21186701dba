import dataclasses
from collections.abc import Callable
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.facts.system.sysctls import SysctlSetting, SysctlSettings, SysctlValue, proc_path
from kbootstrap.steps.step import Change
from kbootstrap.steps.sysctl import Sysctls
from tests.support.local_host import read_here, shell

PATH = PurePosixPath("/etc/sysctl.d/x.conf")
STEP = Sysctls(PATH, {"net.ipv4.ip_forward": "1", "fs.files": "100"}, at_least=frozenset({"fs.files"}))


def change(forward: str | None, files: str | None, *, written: bool = True, others: str = "") -> Change | None:
    stat = PathStat("file", 0o644, "root", "root", STEP.file.content) if written else ABSENT
    values = {SysctlValue("net.ipv4.ip_forward"): forward, SysctlValue("fs.files"): files}
    settings = (SysctlSetting(PurePosixPath("/etc/sysctl.d/99-x.conf"), "fs.files", others),) if others else ()
    paths = {PathState(PATH): stat, PathState(STEP.originals_path): ABSENT}
    return STEP.diff(Facts({**paths, **values, SysctlSettings(): settings}), frozenset())


def test_nothing_to_do() -> None:
    assert change("1", "100") is None


def test_drift_of_a_live_value_is_noticed_and_only_that_is_set() -> None:
    due = change("0", "100")
    assert due is not None
    assert due.diff == "net.ipv4.ip_forward: 0 -> 1"
    assert "fs.files" not in due.script
    assert due.paths == frozenset()


def test_a_limit_may_be_higher_but_not_lower() -> None:
    assert change("1", "101") is None
    due = change("1", "99")
    assert due is not None
    assert "fs.files=100" in due.script


def test_a_higher_limit_of_another_file_is_kept_for_the_next_boot() -> None:
    assert change("1", "100", others="99") is None
    assert change("1", "100", others="many") is None
    due = change("1", "500", others="500")
    assert due is not None
    assert "+-fs.files = 500" in due.diff


def test_missing_parameters_are_skipped() -> None:
    assert change(None, None) is None


def test_a_new_file_also_sets_parameters_of_newly_loaded_modules() -> None:
    due = change(None, "100", written=False)
    assert due is not None
    assert "net.ipv4.ip_forward=1" in due.script
    assert due.paths == {PATH}


def test_whitespace_in_values_is_normalized() -> None:
    wanted, other = SysctlValue("net.ipv4.ip_local_port_range"), SysctlValue("not.there")
    output = b"/proc/sys/net/ipv4/ip_local_port_range:32768\t60999\n"
    assert SysctlValue.parse([wanted, other], output) == {wanted: "32768 60999", other: None}


def test_slashes_in_a_key_are_dots_of_an_interface() -> None:
    assert proc_path("net.ipv4.conf.eth0/1.forwarding") == "/proc/sys/net/ipv4/conf/eth0.1/forwarding"


Up = Callable[..., bool]


@pytest.fixture
def up(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Up:
    """Return a function that applies parameters to a fake /proc/sys and returns whether anything changed.

    The script is killed at the line that contains `until`.
    """
    monkeypatch.setattr("kbootstrap.steps.sysctl.ORIGINALS", PurePosixPath(tmp_path / "earlier"))
    for module in ("steps", "facts"):
        place = f"kbootstrap.{'facts.system.sysctls' if module == 'facts' else 'steps.sysctl'}.proc_path"
        monkeypatch.setattr(place, lambda key: f"{tmp_path}/{key}")
    (tmp_path / "a").write_text("1\t2\n")
    (tmp_path / "b").write_text("5\n")
    sysctl = f'sysctl() {{ printf "%s\\n" "${{3#*=}}" >"{tmp_path}/${{3%%=*}}"; }}\nchown() {{ :; }}\n'

    def run(values: dict[str, str], returned: str = "ab", until: str = "") -> bool:
        step = Sysctls(PurePosixPath(tmp_path / "x.conf"), values, restore_on_removal=frozenset(returned))
        seen = read_here(*step.needs())
        own = dataclasses.replace(seen[PathState(step.path)], owner="root", group="root")
        due = step.diff(seen.merged(Facts({PathState(step.path): own})), frozenset())
        if due is not None:
            script = due.script.partition(until)[0].rpartition("\n")[0] if until else due.script
            assert shell(sysctl + script, "-eu").ok
        return due is not None

    return run


def test_a_removed_parameter_gets_its_original_value_back(up: Up, tmp_path: Path) -> None:
    assert up({"a": "3 4", "b": "6"})
    assert up({"a": "7", "b": "6"})
    assert not up({"a": "7", "b": "6"})
    assert up({"b": "6"})
    assert ((tmp_path / "a").read_text(), (tmp_path / "b").read_text()) == ("1\t2\n", "6\n")
    assert not up({"b": "6"})
    assert up({})
    assert (tmp_path / "b").read_text() == "5\n"
    assert not up({})


def test_other_parameters_keep_their_value_until_the_next_boot(up: Up, tmp_path: Path) -> None:
    up({"a": "3"}, returned="")
    up({"a": "4"})  # the file is from a release that did not record original values
    up({})
    assert (tmp_path / "a").read_text() == "4\n"
    assert not up({})


@pytest.mark.parametrize("until", ["base64 -d", "mv -fT", "sysctl --quiet"])
def test_a_run_that_was_killed_forgets_no_value(up: Up, tmp_path: Path, until: str) -> None:
    up({"a": "3"}, until=until)
    up({"a": "3"})
    assert (tmp_path / "a").read_text() == "3\n"
    up({}, until=until)
    up({})
    assert (tmp_path / "a").read_text() == "1\t2\n"
    assert not up({})
