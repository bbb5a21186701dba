"""The control machine is lost: another one recovers the inventory, and its plan is empty."""

import json
import re
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from kbootstrap.model.yaml.edit_signers import with_signers
from tests.support.e2e.continuous import Continuous
from tests.support.e2e.testbed import Outcome, Testbed

MANUAL = Path(__file__).parents[2] / "docs/how-to/disaster-recovery.md"
COPY = "/var/lib/kbootstrap/inventory.yml"
MANIFEST = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: recovered, namespace: default}\ndata: {a: b}\n"


@pytest.fixture(scope="module")
def lost(continuous: Continuous) -> Iterator[Testbed]:
    """The first control machine, whose inventory has a manifest."""
    testbed = continuous.testbed
    original = testbed.inventory.read_text()
    (testbed.directory / "shop.yaml").write_text(MANIFEST)
    testbed.change({"manifests": {"shop": "shop.yaml"}})
    testbed.run("up").expect()
    yield testbed
    testbed.inventory.write_text(original)
    testbed.run("up").expect()


def from_host(lost: Testbed, new: Testbed, host: str, *more: str) -> Outcome:
    ssh = yaml.safe_load(lost.inventory.read_text())["ssh"]
    login = ("--user", ssh["user"], "--ssh-key", ssh["identity_file"], "--known-hosts", ssh["known_hosts"])
    return new.run("inventory", "recover", str(lost.spec.hosts[host].address), *login, *more)


def test_a_comment_is_stored_without_a_change(lost: Testbed, tmp_path: Path) -> None:
    saved = str(tmp_path / "plan.json")
    lost.run("plan", "--output", saved).expect()
    lost.inventory.write_text(f"# edited at {time.time()}\n{lost.inventory.read_text()}")
    journal = lost.ssh("cp1", "cat /var/log/kbootstrap/*.jsonl")
    assert "warning" not in lost.run("up", "--plan", saved).expect().text
    assert lost.ssh("cp1", "cat /var/log/kbootstrap/*.jsonl") == journal
    copies = lost.on_all(f"stat --format='%U %a' {COPY} && cat {COPY} || true")
    expected = f"root 600\n{lost.inventory.read_text().strip()}"
    assert copies == {name: expected if name in lost.control_planes else "" for name in lost.spec.hosts}


def test_the_plan_is_empty_after_recovery_from_a_host(lost: Testbed, tmp_path: Path) -> None:
    new = replace(lost, directory=tmp_path)
    from_host(lost, new, "w1").expect(1, f"{lost.spec.hosts['cp2'].address} (cp2)")
    lost.note(from_host(lost, new, "cp2", "--jump", str(lost.spec.hosts["w1"].address)).expect().text)
    assert new.inventory.read_text() == lost.inventory.read_text()
    references = json.loads(from_host(lost, new, "cp3", "--json").expect().out)["references"]
    missing = {Path(one["name"]).name: one["copy"] for one in references if not one["present"]}
    assert missing.keys() == {"s3-secret", "shop.yaml"}

    secret = lost.ssh("cp2", f"sed -n 's/^secret_access_key *= *//p' {missing['s3-secret'].split()[0]}")
    (tmp_path / "s3-secret").touch(mode=0o600)
    (tmp_path / "s3-secret").write_text(secret)
    section = MANUAL.read_text().split("\n## Lost control machine\n")[1].split("\n## ")[0]
    [command] = re.findall(r"^printf .*?gunzip\)\"", section, re.DOTALL | re.MULTILINE)
    (tmp_path / "shop.yaml").write_text(lost.ssh("cp2", command))
    assert new.plan() == {}


def test_backups_and_key_exports_have_the_inventory(continuous: Continuous, lost: Testbed, tmp_path: Path) -> None:
    lost.run("backup", "run").expect()
    lost.run("backup", "export-keys", "--output", str(tmp_path / "stick")).expect()
    [export] = (tmp_path / "stick").glob("*.tar.age")
    for source in (continuous.directory if continuous.fork else continuous.directory.parent, export):
        new = replace(continuous, testbed=replace(lost, directory=tmp_path))
        lost.note(new.run("inventory", "recover", str(source)).expect().text)
        text = lost.inventory.read_text()
        assert new.testbed.inventory.read_text() == (text if source == export else with_signers(text, ()))
        new.testbed.inventory.unlink()
