"""`artifacts fetch` through the stand-in for the internet, with the real crane, an empty cache and no Go."""

import hashlib
import os
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

import pytest
import yaml

from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from tests.support.contracts.cached import program
from tests.support.e2e.places.allowlist import not_allowed
from tests.support.e2e.places.internet import Internet, stand_in
from tests.support.e2e.places.sites import NAMES, PASSWORD
from tests.support.e2e.testbed import PROGRAM, Outcome
from tests.support.e2e.versions import LAB_INVENTORY
from tests.support.image_archive import read_file


@pytest.fixture(scope="module")
def running() -> Iterator[Internet]:
    program("crane")  # skips if the cache is empty
    with stand_in() as internet:
        yield internet


@pytest.fixture
def internet(running: Internet) -> Iterator[Internet]:
    running.server.delay = 0
    with running.reachable():
        yield running


def fetch(environment: Mapping[str, str], *names: str) -> Outcome:
    command = [PROGRAM, "artifacts", "fetch", "--inventory", LAB_INVENTORY, *names]
    variables = {**os.environ, **environment, "COLUMNS": "1000"}
    done = subprocess.run(command, env=variables, capture_output=True, text=True, check=False, timeout=120)
    return Outcome("artifacts fetch", done.returncode, done.stdout, done.stderr, 0)


def cache_of(environment: Mapping[str, str]) -> Cache:
    return Cache(Path(environment["XDG_CACHE_HOME"], "kbootstrap/artifacts"))


def pause_digest() -> str:
    """The digest of the cached pause binary. In CI, pytest would diff unequal binaries for over an hour."""
    return hashlib.sha256(read_file(program("pause"), "pause")).hexdigest()


def test_there_is_no_go(internet: Internet, monkeypatch: pytest.MonkeyPatch) -> None:
    for name, value in internet.environment().items():
        monkeypatch.setenv(name, value)
    with pytest.raises(ArtifactError, match="found: none"):
        find_go("1.0")


def test_the_allowlist_has_every_public_server() -> None:
    assert not_allowed(NAMES) == {"charts.example"}


def test_what_was_downloaded_and_pulled_is_served_again(internet: Internet, monkeypatch: pytest.MonkeyPatch) -> None:
    """As on a machine with internet, whose cache has no builds."""
    original, first = pause_digest(), internet.environment()
    fetch(first, "pause").expect(0, "pulled from registry.k8s.io")
    monkeypatch.setenv("XDG_CACHE_HOME", first["XDG_CACHE_HOME"])
    with stand_in() as again:
        second = again.environment()
        fetch(second, "pause").expect()
        monkeypatch.setenv("XDG_CACHE_HOME", second["XDG_CACHE_HOME"])
        assert pause_digest() == original


def test_a_slow_link_is_used(internet: Internet) -> None:
    internet.server.delay = 2.5
    fetch(internet.environment(), "age").expect(0, "downloaded from github.com")


def test_a_pin_holds_against_a_matching_checksum_file(internet: Internet, tmp_path: Path) -> None:
    environment = internet.environment()
    pins = yaml.safe_load(Path(environment["KBOOTSTRAP_DIGESTS"]).read_text())
    (tmp_path / "digests.yml").write_text(yaml.safe_dump(dict.fromkeys(pins, "f" * 64)))
    environment["KBOOTSTRAP_DIGESTS"] = str(tmp_path / "digests.yml")
    refused = fetch(environment, "loopback")
    assert refused.code != 0
    assert f"instead of {'f' * 64}" in refused.text
    assert "loopback" not in {file.artifact.ref.name for file in cache_of(environment).contents()}


@pytest.mark.parametrize("way", ["proxy", "mirror"])
def test_the_environment_names_a_proxy_or_a_mirror(internet: Internet, way: str) -> None:
    environment = {**internet.environment(), "KBOOTSTRAP_MIRROR": internet.mirror if way == "mirror" else ""}
    done = fetch(environment, "runc", "ctr", "flanneld").expect(0, "3 artifacts")
    assert PASSWORD not in done.text + (cache_of(environment).root / "index.json").read_text()
    assert (internet.hosts_asked() == {internet.address}) == (way == "mirror")
