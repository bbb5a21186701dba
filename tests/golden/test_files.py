"""Compare the files and steps of every topology with reviewed golden files."""

from pathlib import Path

import pytest

from tests.support.golden.contexts import SHOWN, TOPOLOGIES, steps
from tests.support.golden.deduplicate import deduplicate
from tests.support.golden.text import host_text

FILES = Path(__file__).parent / "files"
HOSTS = {f"{topology}/{name}": (topology, name) for topology, names in SHOWN.items() for name in names}
HINT = "if the change is intended, run: pytest tests/golden --update-golden"


@pytest.fixture(scope="module")
def rendered() -> dict[str, str]:
    return deduplicate({host: host_text(steps(TOPOLOGIES[topology], name)) for host, (topology, name) in HOSTS.items()})


@pytest.mark.parametrize("host", HOSTS)
def test_host_matches_its_golden_file(host: str, rendered: dict[str, str], update_golden: bool) -> None:
    file = FILES / f"{host}.txt"
    if update_golden:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(rendered[host])
    assert rendered[host] == file.read_text(), HINT


def test_no_golden_file_is_stale(update_golden: bool) -> None:
    stale = set(FILES.rglob("*.txt")) - {FILES / f"{host}.txt" for host in HOSTS}
    if update_golden:
        for file in stale:
            file.unlink()
    assert not any(file.exists() for file in stale), HINT


def test_repeated_content_becomes_a_reference_or_a_diff() -> None:
    script = "##### one\n=== file /script\n" + "".join(f"line {number}\n" for number in range(20))
    hosts = {"a": script, "b": script, "c": script + "=== link\n", "d": script.replace("line 7", "changed")}
    assert deduplicate(hosts) == {
        "a": script,
        "b": "##### one (same as a)\n",
        "c": "##### one\n=== file /script (same as a)\n=== link\n",
        "d": "##### one\n=== file /script (diff from a)\n@@\n line 6\n-line 7\n+changed\n line 8\n",
    }
