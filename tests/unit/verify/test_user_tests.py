"""The user's own testinfra tests, from `verify.tests` in the inventory to the report."""

from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from kbootstrap.backups.inventory.references import list_references
from kbootstrap.cli.commands import verify as command
from kbootstrap.masking.text import register_secrets
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_inventory
from kbootstrap.model.yaml.document import read_document
from kbootstrap.verify.reports.report import CLUSTER, OutcomeStatus, Report
from kbootstrap.verify.verification import scope, verify
from tests.support.verify.world import DIRECTORY, Answer, RecordedHost, recorded_host

pytestmark = pytest.mark.slow

EXAMPLE = Path(__file__).parents[3] / "inventories" / "tests"
PASSING = "def test_it(host): pass\n"


def write(directory: Path, files: dict[str, str], tests: str = "tests") -> Path:
    """Write the files into `tests`, and return an inventory that names it."""
    (directory / "tests").mkdir()
    for name, text in files.items():
        (directory / "tests" / name).write_text(text)
    more = f"groups: {{gpu: {{hosts: [w1]}}}}\nverify: {{tests: [{tests}]}}\n"
    (directory / "inventory.yml").write_text((DIRECTORY / "inventory.yml").read_text() + more)
    return directory / "inventory.yml"


def load(inventory: Path) -> Cluster:
    return load_inventory(inventory, environ={}, local=False)


def run(inventory: Path, *hosts: RecordedHost) -> Report:
    """Run only the user's tests, by default on w1."""
    cluster, connections = load(inventory), {host.name: host for host in hosts or [recorded_host("w1")]}
    only = replace(scope(cluster, tuple(connections)), host_suites=False)
    return verify(cluster, only, connections, {}, nullcontext, lambda _: None)


def test_an_ordinary_module_runs_with_its_conftest_and_helpers(tmp_path: Path, capfd: pytest.CaptureFixture) -> None:
    files = {
        "conftest.py": "import pytest\n@pytest.fixture\ndef tries(): return 3\n",
        "helper.py": "COMMAND = 'poll'\n",
        "test_files.py": "import helper\ndef test_poll(host, tries):\n"
        "    for _ in range(tries): print(host.run(helper.COMMAND))\n",
    }
    host = recorded_host("w1", Answer("poll"))
    report = run(write(tmp_path, files), host)
    assert [(one.suite, one.title, one.verdict) for one in report.outcomes] == [
        ("user-files", "test_poll", OutcomeStatus.PASSED)
    ]
    assert host.commands == ["poll"] * 3
    assert {path.name for path in (tmp_path / "tests").iterdir()} == files.keys()
    assert capfd.readouterr() == ("", "")


def test_modules_select_their_hosts(tmp_path: Path) -> None:
    wanted = {"role": ["worker"], "group": ["ansible://gpu"], "name": "cp1", "both": ["gpu", "etcd"], "not": ["!gpu"]}
    files = {f"test_{name}.py": f"testinfra_hosts = {value!r}\n{PASSING}" for name, value in wanted.items()}
    report = run(write(tmp_path, files), recorded_host("cp1"), recorded_host("w1"))
    assert report.ok
    assert {name: [one.suite for one in tests] for name, tests in report.by_subject.items()} == {
        "cp1": ["user-both", "user-name", "user-not"],
        "w1": ["user-both", "user-group", "user-role"],
    }


def test_a_file_for_other_hosts_has_no_outcome(tmp_path: Path) -> None:
    files = {"checks.py": f"testinfra_hosts = ['cp1']\n{PASSING}"}
    assert run(write(tmp_path, files, "tests/checks.py")).outcomes == ()


def test_a_file_named_like_a_loaded_module_is_explained(tmp_path: Path) -> None:
    [failure] = run(write(tmp_path, {"site.py": PASSING}, "tests/site.py")).failures
    assert failure.finding.message == "another Python module has the same name"


def test_each_broken_module_is_explained_and_the_others_run(tmp_path: Path) -> None:
    cases = {
        "syntax": ("def test_(:\n", "test_syntax.py:1: SyntaxError"),
        "import": ("\nimport nonsense\n", "test_import.py:2: ModuleNotFoundError: No module named 'nonsense'"),
        "error": ("1 / 0\n", "test_error.py:1: ZeroDivisionError"),
        "unknown": (f"testinfra_hosts = ['w1', 'wrker']\n{PASSING}", "unknown host, group or role: wrker"),
        "nobody": (f"testinfra_hosts = []\n{PASSING}", "unknown host, group or role: []"),
        "fixture": ("def test_it(cluster): pass\n", "there is no fixture named cluster"),
        "assert": ("def test_it(host):\n    assert not host\n", "test_assert.py:2: assert not host"),
    }
    files = {f"test_{name}.py": text for name, (text, _) in cases.items()}
    files |= {"test_good.py": PASSING, "test_skip.py": "import pytest\npytest.importorskip('nonsense')\n"}
    report = run(write(tmp_path, files))
    assert (report.passed, report.count(OutcomeStatus.SKIPPED), len(report.failures)) == (1, 1, len(cases))
    for failure in report.failures:
        assert cases[failure.suite.removeprefix("user-")][1] in failure.finding.message
        assert "\n" not in failure.finding.message


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({"conftest.py": "import nonsense\n", "test_a.py": PASSING}, "conftest.py:1: ModuleNotFoundError"),
        ({"test_a.py": ""}, "has no tests"),
        ({"test_a.py": "import pytest\ndef test_it(): pytest.exit('enough')\n"}, "pytest stopped before"),
    ],
)
def test_a_session_without_results_is_one_failure(tmp_path: Path, files: dict[str, str], message: str) -> None:
    [failure] = run(write(tmp_path, files)).failures
    assert message in failure.finding.message


@pytest.mark.parametrize(
    ("path", "message"),
    [("missing", "cannot be read"), ("tests", "has no file named test_*.py"), ("inventory.yml", "not a Python file")],
)
def test_a_bad_path_is_a_warning_that_fails_only_the_verification(tmp_path: Path, path: str, message: str) -> None:
    inventory, notes = write(tmp_path, {}, path), []
    assert load_inventory(inventory, environ={}, local=False, emit=notes.append).unusable == ()
    assert [message in note.text for note in notes if "verify.tests" in note.text] == [True]
    [failure] = run(inventory).failures
    assert failure.subject == CLUSTER
    assert message in failure.finding.message


def test_secrets_in_a_failure_are_masked(tmp_path: Path) -> None:
    register_secrets(["Xk29-users-own-77"])
    files = {"test_a.py": "def test_it(host): assert 'x y' in host.check_output('show')\n"}
    [failure] = run(write(tmp_path, files), recorded_host("w1", Answer("show", "a Xk29-users-own-77"))).failures
    assert failure.finding.expected == "text with x y"
    assert "Xk29" not in str(failure)


def test_they_are_in_scope_on_another_tools_cluster(tmp_path: Path) -> None:
    cluster = load(write(tmp_path, {"test_a.py": PASSING}))
    cluster = replace(cluster, settings=cluster.settings.model_copy(update={"managed_by": "kubeadm"}))
    assert (scope(cluster, ()).hosts, scope(cluster, ()).host_suites) == (cluster.hosts, False)
    assert scope(cluster, (), hosts=False).hosts == ()
    report = verify(cluster, scope(cluster, ("w1",)), {"w1": recorded_host("w1")}, {}, nullcontext, lambda _: None)
    assert [(one.subject, one.suite) for one in report.outcomes] == [("w1", "user-a")]


def test_a_recovered_inventory_lists_them(tmp_path: Path) -> None:
    [reference] = list_references(read_document(write(tmp_path, {}, "missing")), {})
    assert (reference.name, reference.keys) == (str(tmp_path / "missing"), ("verify.tests.0",))
    assert not reference.present


def test_the_example_passes(tmp_path: Path) -> None:
    outputs = {
        "^uname -s": "Linux",
        "os-release": "ID=debian",
        "^dpkg-query": "install ok installed",
        "%U": "root",
        "%a": "640",
        ".": "",
    }
    host = recorded_host("w1", *(Answer(pattern, output) for pattern, output in outputs.items()))
    report = run(write(tmp_path, {}, str(EXAMPLE)), host)
    assert (report.ok, report.passed) == (True, 5)


def test_a_missing_path_fails_no_repair(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys) -> None:
    cluster = load(write(tmp_path, {}, "missing"))
    monkeypatch.setattr(command, "run_verification", lambda verified, **_: not verified.settings.verify.tests)
    assert command.verify_repair(cluster, SimpleNamespace(cluster=cluster, unfinished=()), json_=False) == 0
    assert "Not run:" in capsys.readouterr().err
