"""Scheduled renewal: what it renews and restarts, what it refuses, and its records on the hosts."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed import renewal
from kbootstrap.facts.installed.renewal import RecordedCredentials, Renewal, WrittenSinceStart
from kbootstrap.facts.system.units import UnitState, UnitStatus
from kbootstrap.operations.runner.baseline import used_credentials
from kbootstrap.pki.certificate import parse_certificate
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.kubeconfig import kubeconfig_text, parse_credentials
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.certificate import Certificate
from kbootstrap.steps.renewal import ReloadedCredentials, RenewedCertificate, RestartForCredentials
from kbootstrap.steps.unit import Unit
from tests.support.local_host import due, make, shell

NOW = datetime.now(UTC)
CA = create_ca("ca", "demo", NOW - timedelta(days=900), 3650)
NODE = CertificateSpec("system:node:w1", ("system:nodes",), names=("w1",), server=True)
CERTIFICATE, CONFIG = PurePosixPath("/a.crt"), PurePosixPath("/a.yaml")
UNIT = Unit("a.service", (CONFIG, CERTIFICATE))
RUNNING = UnitStatus(True, "active", "running", "enabled", False, "same", "same")


def installed(directory: Path, age: int, spec: CertificateSpec = NODE, ca=CA) -> RenewedCertificate:
    certificate, key = issue_certificate(ca, spec, NOW - timedelta(days=age), 365)
    (directory / "a.crt").write_bytes(certificate)
    (directory / "a.key").write_bytes(key)
    path = PurePosixPath(directory, "a.crt")
    return RenewedCertificate(path, CA, 365, timedelta(days=95), NOW, frozenset({"system:nodes"}))


@pytest.mark.parametrize("age", [271, 400])
def test_a_due_certificate_keeps_its_names_key_and_mode(tmp_path: Path, age: int) -> None:
    step, file = installed(tmp_path, age), tmp_path / "a.crt"
    file.chmod(0o640)
    assert make(step).ends_outage == (age > 365)
    assert parse_certificate(file.read_bytes()).spec == NODE
    assert file.stat().st_mode & 0o777 == 0o640
    assert due(step) is None
    assert due(replace(step, now=NOW + timedelta(days=269))) is None
    assert due(replace(step, now=NOW + timedelta(days=271))) is not None


def test_a_server_keeps_its_own_chain(tmp_path: Path) -> None:
    step, file = installed(tmp_path, 300), tmp_path / "a.crt"
    file.write_bytes(file.read_bytes() + CA.certificate)
    make(replace(step, ca=replace(CA, chain=b"another")))
    assert file.read_bytes().endswith(CA.certificate)


def test_a_kubeconfig_keeps_all_but_its_certificate(tmp_path: Path) -> None:
    step, file = installed(tmp_path, 300), tmp_path / "a.conf"
    certificate, key = (tmp_path / "a.crt").read_bytes(), (tmp_path / "a.key").read_bytes()
    text = kubeconfig_text(server_url="s", cluster_name="c", user="u", ca=b"old", certificate=certificate, key=key)
    file.write_text(f"{text}# by hand\n")
    make(replace(step, path=PurePosixPath(file)))
    found = parse_credentials(file.read_bytes())
    assert parse_certificate(found.certificate).not_after > NOW + timedelta(days=364)
    assert (found.server, found.ca, found.key) == ("s", b"old", key)
    assert file.read_text().endswith("# by hand\n")


def test_a_host_gets_no_certificate_that_it_is_not_entitled_to(tmp_path: Path) -> None:
    assert due(installed(tmp_path, 300, ca=create_ca("ca", "demo", NOW - timedelta(days=900), 3650))) is None
    assert due(installed(tmp_path, 300, CertificateSpec("admin", ("system:masters",), client=True))) is None
    step = installed(tmp_path, 300)
    (tmp_path / "a.key").write_bytes(CA.key)
    assert due(step) is None
    (tmp_path / "a.crt").unlink()
    assert due(step) is None


@pytest.mark.parametrize(
    ("state", "touched", "written", "restarts"),
    [
        (RUNNING, {CERTIFICATE}, False, True),
        (replace(RUNNING, inputs="other"), set(), True, True),  # a killed run has written the certificate
        (replace(RUNNING, inputs="other"), set(), False, False),  # its configuration was edited by hand
        (replace(RUNNING, active="inactive"), {CERTIFICATE}, False, False),
        (replace(RUNNING, enabled="disabled"), set(), True, False),
    ],
)
def test_a_unit_restarts_only_for_its_credentials(
    state: UnitStatus, touched: set, written: bool, restarts: bool
) -> None:
    seen = Facts({UnitState(UNIT.name, UNIT.inputs): state, WrittenSinceStart(UNIT.name, (CERTIFICATE,)): written})
    change = RestartForCredentials(UNIT, (CERTIFICATE,)).diff(seen, touched)
    assert (change and change.title) == ("restart a.service" if restarts else None)


def test_a_reload_is_repeated_after_a_kill_and_leaves_a_pending_restart_pending() -> None:
    state, step = UnitState(UNIT.name, UNIT.inputs), ReloadedCredentials(UNIT, "copy")
    assert step.diff(Facts({state: RUNNING}), set()) is None
    assert step.diff(Facts({state: RUNNING}), {CERTIFICATE}).script.startswith("copy\nstamp=")
    assert step.diff(Facts({state: replace(RUNNING, inputs="other")}), set()).script == "copy"
    assert step.diff(Facts({state: replace(RUNNING, active="inactive", sub="dead")}), {CERTIFICATE}) is None


def test_the_records_are_read_as_they_were_written(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, path in (("STATE_DIR", tmp_path), ("CREDENTIALS", tmp_path / "c"), ("LAST_RENEWAL", tmp_path / "l")):
        monkeypatch.setattr(renewal, name, path)
    issued = Certificate(CERTIFICATE, PurePosixPath("/a.key"), ca=CA, spec=NODE, days=1, renew_before_days=0, now=NOW)
    phases = used_credentials({"first": [issued, Unit("other.service")], "second": [UNIT], "third": [UNIT]})
    assert {name: [Unit(*unit) for unit in one.units] for name, one in phases.items()} == {
        "first": [],
        "second": [UNIT],
    }
    last = Renewal(NOW.replace(microsecond=0), "ada@ops", "it's $(broken)")
    assert shell(f"{renewal.record_credentials(phases)}\n{last.script}", "-eu").ok
    assert RecordedCredentials().value((tmp_path / "c").read_bytes()) == phases
    assert renewal.LastRenewal().value((tmp_path / "l").read_bytes()) == last
    for damaged in (b"", b"[]", b'{"a": 1}'):
        assert (RecordedCredentials().value(damaged), renewal.LastRenewal().value(damaged)) == (None, None)
