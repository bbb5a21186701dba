"""`support-bundle` and `--debug` from the command line, with a real OpenSSH server as the only live host."""

import json
import stat
import tarfile
from pathlib import Path

import pytest

from kbootstrap.cli.main import run
from kbootstrap.operations.support import bundle, hosts
from kbootstrap.shell import Script
from tests.support.local_host import USER
from tests.support.ssh.server import Server, free_port

JOURNAL = "journalctl() { echo newest http://me:canary4@proxy canary1 canary2; yes older; }; "


@pytest.fixture
def inventory(server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    """An inventory with a worker at the test's server, and a control-plane host at a closed port.

    The worker has an endless journal with secrets. Its status is not read, since that would probe other addresses.
    """
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setenv("PROXY_PASSWORD", "canary1")
    monkeypatch.setattr(bundle, "ALL_HOSTS_BYTES", 4000)
    monkeypatch.setattr(hosts, "ALL_UNITS", ("etcd.service",))
    bounded = hosts._bounded
    monkeypatch.setattr(hosts, "_bounded", lambda command, size: bounded(Script(JOURNAL) + command, size))
    gather_facts_over = bundle.gather_facts_over
    monkeypatch.setattr(
        bundle, "gather_facts_over", lambda cluster, _, facts, failed: gather_facts_over(cluster, {}, facts, failed)
    )
    (tmp_path / "password").write_text("canary2\n")
    file = tmp_path / "inventory.yml"
    file.write_text(f"""\
# the old password is canary3
apiVersion: kbootstrap/v1
cluster: {{name: demo, kubernetes: 1.36.4}}
ssh:
  {{user: {USER}, port: {server.port}, agent: false, config_file: /dev/null,
   identity_file: {server.user_key}, known_hosts: {server.known_hosts}}}
hosts:
  cp1: {{address: 192.0.2.1, ssh_address: 127.0.0.1, roles: [control-plane], ssh: {{port: {free_port()}}}}}
  w1: {{address: 192.0.2.2, ssh_address: 127.0.0.1, roles: [worker], vars: {{a: canary5}}}}
proxy: {{http: "http://proxy.test:3128", username: me, password: {{env: PROXY_PASSWORD}}}}
containerd:
  registries:
    registry.test: {{username: me, password_file: password}}
    other.test: {{mirrors: ["https://me:canary6@mirror.test"]}}
charts:
  shop: {{chart: "oci://charts.test/shop", version: 1.0.0, values: {{dsn: [canary7]}}}}
""")
    return str(file)


def contents(path: Path) -> dict[str, str]:
    with tarfile.open(path) as archive:
        return {entry.name.partition("/")[2]: archive.extractfile(entry).read().decode() for entry in archive}


def test_a_bundle_of_a_cluster_that_is_down(inventory: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    path = tmp_path / "bundle.tar.gz"
    assert run(["--debug", "support-bundle", "-i", inventory, "-o", str(path), "--json"]) == 0
    printed, files = capsys.readouterr(), contents(path)
    assert list(json.loads(printed.out)["errors"]) == ["cp1"]
    assert "w1: exit code 0 after" in printed.err
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert [name for name, text in files.items() if "canary" in text] == []
    assert "refused the connection" in files["hosts/cp1/error.txt"]
    assert "refused the connection" in files["status.txt"]
    assert json.loads(files["status.json"])["healthy"] is False
    assert "192.0.2.2" in files["inventory.yml"]
    assert "Linux" in files["hosts/w1/versions.txt"]
    assert any("cp1: failed" in text for name, text in files.items() if name.startswith("logs/"))
    journal = files["hosts/w1/journals/etcd.service.log"]
    assert journal.startswith("[cut at 2000 bytes]\nolder\n")
    assert journal.endswith("newest http://***@proxy *** ***\n")


def test_a_hanging_host_keeps_what_it_sent(inventory: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(hosts, "_SYSTEM", {"first.txt": "echo sent", "second.txt": "sleep 4"})
    monkeypatch.setattr(hosts, "HOST_SECONDS", 2)
    assert run(["support-bundle", "-i", inventory, "-o", str(tmp_path / "out"), "--limit", "w1"]) == 0
    files = contents(tmp_path / "out")
    assert files["hosts/w1/first.txt"] == "sent\n"
    assert "timed out" in files["hosts/w1/error.txt"]
    assert "cp1: excluded by --limit" in files["status.txt"]


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["-o", "password"], "already exists"),
        (["-o", ".", "--overwrite"], "not a regular file"),
        (["-o", "missing/out"], "cannot be written"),
        (["--since", "yesterday"], "not a duration"),
        (["--limit", "w9"], "unknown host"),
    ],
)
def test_invalid_input_leaves_no_file(inventory, tmp_path, arguments, message, monkeypatch, capsys) -> None:
    monkeypatch.chdir(tmp_path)
    before = set(tmp_path.iterdir())
    assert run(["support-bundle", "-i", inventory, *arguments]) == 3
    assert message in capsys.readouterr().err
    assert set(tmp_path.iterdir()) == before


def test_a_failure_names_the_log(inventory: str, tmp_path: Path, monkeypatch, capsys) -> None:
    original = bundle.connect_unidentified

    def fail(cluster, selected):
        with original(cluster, selected) as (_, failures):
            raise failures["cp1"]

    monkeypatch.setattr(bundle, "connect_unidentified", fail)
    assert run(["support-bundle", "-i", inventory, "-o", str(tmp_path / "out"), "-l", "cp1"]) == 4
    (log,) = (tmp_path / "state/kbootstrap/demo/logs").iterdir()
    assert capsys.readouterr().err.endswith(f"  log: {log}\n")
    assert "error: cp1:" in log.read_text()
    assert log.read_text().endswith("exit code 4\n")
