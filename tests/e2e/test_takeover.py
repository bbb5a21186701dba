"""What the released version has made is there for this one: a running cluster, its backups, saved plans and history."""

import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap.cli.options import load
from kbootstrap.lab.spec import standard
from kbootstrap.probes.report import Report
from kbootstrap.workflows.converge.converge import connected
from kbootstrap.workflows.probing.probing import ProbeSettings, probed
from tests.e2e import bed as beds_module
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory

RELEASED = "f6580be"
SUBNET = IPv4Network("198.18.76.0/24")
ROOT = Path(__file__).parents[2]


@pytest.fixture(scope="module")
def released(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The released version's command line, with the libraries of its lock file."""
    folder = tmp_path_factory.mktemp("released")
    source, environment = folder / "source", folder / "venv"
    source.mkdir()
    packed = subprocess.run(["git", "-C", ROOT, "archive", RELEASED], capture_output=True, check=True).stdout
    subprocess.run(["tar", "--extract", "--directory", source], input=packed, check=True)
    subprocess.run([sys.executable, "-m", "venv", environment], check=True)
    pip = [environment / "bin/pip", "install", "--quiet", "--disable-pip-version-check"]
    subprocess.run([*pip, "--require-hashes", "--requirement", source / "requirements.lock"], check=True)
    subprocess.run([*pip, "--no-deps", "--no-build-isolation", source], check=True)
    return environment / "bin/kbootstrap"


@pytest.fixture(scope="module")
def identity(tmp_path_factory: pytest.TempPathFactory) -> Path:
    path = tmp_path_factory.mktemp("key") / "age.txt"
    path.touch(0o600)
    path.write_text(f"{pyrage.x25519.Identity.generate()}\n")
    return path


@pytest.fixture(scope="module")
def taken(beds: BedFactory, released: Path, identity: Path) -> Iterator[Bed]:
    """A cluster that the released version has made and backed up, with a plan that it has saved."""
    bed = beds(standard(name=f"{PREFIX}old", subnet=SUBNET, control_planes=3, workers=1))
    key = pyrage.x25519.Identity.from_str(identity.read_text().strip())
    settings = {"backup": {"recipients": [str(key.to_public())]}}
    bed = replace(bed, settings=settings)
    bed.write({})
    current, beds_module.PROGRAM = beds_module.PROGRAM, released
    try:
        bed.run("up").expect(0, "is ready")
        bed.run("backup", "run").expect()
        bed.write({"hosts": {"w1": {"labels": {"disk": "fast"}}}})
        bed.run("plan", "--out", str(bed.folder / "old.plan")).expect(2)
    finally:
        beds_module.PROGRAM = current
    yield bed


def test_a_saved_plan_is_refused_when_it_would_do_something_else(taken: Bed) -> None:
    taken.run("up", "--plan", str(taken.folder / "old.plan")).expect(1, "since the plan was made", "nothing was done")


def test_up_takes_the_cluster_over_and_nobody_notices(taken: Bed) -> None:
    cluster = load(taken.inventory)
    with (
        connected(cluster) as connections,
        probed(cluster, connections, lambda _: None, ProbeSettings(rate=10, entry="endpoint")) as recording,
    ):
        taken.run("up").expect(0, "is ready")
    seen = Report.of("taken over", [], recording.observation()).summary
    assert seen.unnoticed, seen.problems
    taken.require_converged()
    taken.run("verify").expect()


def test_its_history_and_backups_are_there(taken: Bed, identity: Path) -> None:
    taken.run("history").expect(0, "up")
    taken.run("backup", "rehearse", "latest", "--identity", str(identity)).expect(0, "proven")
