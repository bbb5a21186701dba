"""containerd's registry configuration, parsed as containerd parses it."""

import re
import tomllib
from dataclasses import replace
from pathlib import Path, PurePosixPath
from typing import Any

import pytest
import yaml

from kbootstrap.components.node.registries import CERTS, registries
from kbootstrap.model.sections.settings import Settings
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import GROUP, USER, read_here, shell
from tests.support.manual import ROOT

MIRROR = "https://mirror.example"
LOGIN = {"username": "robot", "password_file": "/password"}
BASIC = {"Authorization": "Basic cm9ib3Q6czNjcmV0"}
"""`robot:s3cret`. With this spelling containerd replaces it when the server wants a token instead."""


def steps_for(entries: dict[str, Any], host: str = "w1", **more: Any) -> list[Step]:
    settings = Settings.model_validate({"containerd": {"registries": entries}, **more})
    cluster = replace(TOPOLOGIES["vip"], settings=settings)
    contents = frozendict({Path("/ca.pem"): b"CA\n", Path("/password"): b"s3cret\n"})
    return registries(replace(ctx(cluster, host), files=contents))


def files(entries: dict[str, Any]) -> dict[PurePosixPath, File]:
    return {step.path.relative_to(CERTS): step for step in steps_for(entries) if isinstance(step, File)}


def toml(entries: dict[str, Any], name: str) -> dict[str, Any]:
    return tomllib.loads(files(entries)[PurePosixPath(name, "hosts.toml")].content.decode())


def test_a_mirror_uses_the_settings_of_its_own_entry() -> None:
    own = {"docker.io": {"mirrors": [MIRROR]}, "mirror.example": {"ca_file": "/ca.pem", **LOGIN}}
    config = toml(own, "docker.io")
    ca = "/etc/containerd/certs.d/mirror.example/ca.crt"
    assert config == {
        "server": "https://registry-1.docker.io",
        "host": {MIRROR: {"capabilities": ["pull", "resolve"], "ca": ca, "header": BASIC}},
    }
    assert toml(own, "mirror.example") == {"server": MIRROR, "ca": ca, "header": BASIC}


def test_the_documented_mirror_gets_its_ca_and_login() -> None:
    section = (ROOT / "docs/how-to/downloads.md").read_text().split("\n## Image registries\n")[1].split("\n## ")[0]
    entries = yaml.safe_load(re.findall(r"```yaml\n(.*?)```", section, re.DOTALL)[0])["containerd"]["registries"]
    [own] = [entry for entry in entries.values() if "username" in entry]
    own |= {"ca_file": "/ca.pem", "password_file": "/password"}
    for name in ("docker.io", "registry.k8s.io"):
        [mirror] = toml(entries, name)["host"].values()
        assert mirror.keys() >= {"ca", "header"}


def test_a_registrys_settings_apply_to_its_mirrors() -> None:
    config = toml({"quay.io": {"mirrors": [MIRROR], "ca_file": "/ca.pem", "insecure": True, **LOGIN}}, "quay.io")
    assert config["host"][MIRROR] == {
        "capabilities": ["pull", "resolve"],
        "ca": "/etc/containerd/certs.d/quay.io/ca.crt",
        "skip_verify": True,
        "header": BASIC,
    }
    assert {key: value for key, value in config.items() if key != "host"} == {"server": "https://quay.io"}


def test_credentials_go_to_no_other_server() -> None:
    entries = {
        "docker.io": {"mirrors": [MIRROR, "https://other.example"]},
        "mirror.example": LOGIN,
        "other.example": {"mirrors": ["https://third.example"], **LOGIN},
    }
    hosts = toml(entries, "docker.io")["host"]
    assert "header" in hosts[MIRROR]
    assert "header" not in hosts["https://other.example"]  # that entry's are for third.example
    assert "header" not in toml(entries, "docker.io")


def test_docker_hub_can_have_both_a_mirror_and_a_login() -> None:
    config = toml({"docker.io": {"mirrors": [MIRROR]}, "registry-1.docker.io": LOGIN}, "docker.io")
    assert config["header"] == BASIC
    assert "header" not in config["host"][MIRROR]


@pytest.mark.parametrize(
    ("address", "whole"),
    [
        ("https://harbor.example/v2/hub", True),
        ("https://harbor.example/v2/hub/", True),
        ("https://harbor.example", False),
        ("https://harbor.example/v2/", False),
        ("https://nexus.example/repository/hub", False),
        ("https://jfrog.example/artifactory/api/docker/hub", False),
    ],
)
def test_a_path_beyond_v2_sets_override_path(address: str, whole: bool) -> None:
    config = toml({"docker.io": {"mirrors": [address]}}, "docker.io")["host"][address]
    assert config.get("override_path", False) == whole


def test_an_insecure_registry_may_speak_plain_http() -> None:
    assert toml({"r:5000": {"insecure": True}}, "r:5000") == {"server": "http://r:5000", "skip_verify": True}


def test_the_default_entry_names_no_server() -> None:
    assert toml({"_default": {"mirrors": ["mirror.example", MIRROR]}}, "_default") == {
        "host": {MIRROR: {"capabilities": ["pull", "resolve"]}}
    }


def test_only_files_with_credentials_are_secret() -> None:
    found = files({"a": LOGIN, "b": {"ca_file": "/ca.pem"}})
    modes = {str(path): (file.mode, file.secret) for path, file in found.items()}
    assert modes == {"a/hosts.toml": (0o600, True), "b/hosts.toml": (0o644, False), "b/ca.crt": (0o644, False)}


OWN = {"registry": {"users": {"ci": {"file": "/password"}}}}
"""The cluster's own registry."""
VIP = {"endpoint": {"mode": "vip", "vip": "198.18.0.100"}}


@pytest.mark.parametrize(
    ("host", "endpoint", "first"),
    [
        ("w1", VIP, ["https://198.18.0.100:5000"]),
        ("cp1", VIP, ["https://127.0.0.1:5000"]),
        ("w1", {"endpoint": {"mode": "local"}}, ["https://127.0.0.1:5000"]),
        (
            "w1",
            {"endpoint": {"mode": "external", "address": "api.example"}},
            [f"https://198.18.0.{n}:5000" for n in (11, 12, 13)],
        ),
    ],
)
def test_the_builtin_registry_is_tried_first_for_all_images(
    host: str, endpoint: dict[str, Any], first: list[str]
) -> None:
    steps = steps_for({"docker.io": {"mirrors": [MIRROR]}}, host, **OWN, **endpoint)
    found = {step.path.parent.name: tomllib.loads(step.content.decode()) for step in steps if isinstance(step, File)}
    assert list(found["_default"]["host"]) == first
    assert list(found["docker.io"]["host"]) == [*first, MIRROR]
    mirror_config = found["docker.io"]["host"][first[0]]
    assert mirror_config["ca"] == "/etc/kubernetes/pki/ca.crt"
    assert mirror_config["client"] == [[f"/etc/kubernetes/pki/registry-client.{end}" for end in ("crt", "key")]]
    [named] = found.keys() - {"_default", "docker.io"}
    assert found[named]["server"] == f"https://{named}"
    assert found[named]["client"] == mirror_config["client"]


def test_helm_credentials_for_the_builtin_registry_are_not_on_nodes() -> None:
    """Regression: two steps rewrote the same file on every run."""
    entries = {"198.18.0.100:5000": {"ca_file": "/ca.pem"}}
    assert steps_for(entries, "w1", **OWN, **VIP) == steps_for({}, "w1", **OWN, **VIP)


def test_a_mirror_on_the_builtin_registry_uses_its_settings() -> None:
    mirror = "https://198.18.0.100:5000/hub"
    entries = {"docker.io": {"mirrors": [mirror]}, "198.18.0.100:5000": {"ca_file": "/ca.pem"}}
    steps = steps_for(entries, "cp1", **OWN, **VIP)
    [hub] = (step for step in steps if isinstance(step, File) and step.path == CERTS / "docker.io/hosts.toml")
    mirror_config = tomllib.loads(hub.content.decode())["host"]
    assert mirror_config[mirror] == mirror_config["https://127.0.0.1:5000"]


class Host:
    """A directory that stands in for the host's, and an `up` for it."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory = directory / "certs.d"
        monkeypatch.setattr("kbootstrap.components.node.registries.CERTS", PurePosixPath(self.directory))
        monkeypatch.setattr("kbootstrap.components.node.registries.CLIENT", ())  # of the cluster's own registry

    def up(self, entries: dict[str, Any], changes: int | None = None) -> list[str]:
        """Run `up` and return the titles of its changes. It is killed after the given number of changes."""
        steps = [
            replace(step, owner=USER, group=GROUP) if hasattr(step, "owner") else step for step in steps_for(entries)
        ]
        seen = read_here(*(fact for step in steps for fact in step.needs()))
        due = [change for step in steps if (change := step.diff(seen, frozenset()))]
        for change in due[:changes]:
            assert shell(change.script, "-eu").ok, change.title
        return [change.title for change in due]

    def content(self) -> dict[str, bytes]:
        return {
            str(path.relative_to(self.directory)): path.read_bytes()
            for path in self.directory.rglob("*")
            if path.is_file()
        }


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Host:
    return Host(tmp_path, monkeypatch)


BOTH = {"docker.io": {"mirrors": [MIRROR]}, "mirror.example": {"ca_file": "/ca.pem", **LOGIN}}


def test_a_removed_registry_is_deleted_with_its_password(host: Host) -> None:
    host.up({})
    own = host.directory / "own.example"
    own.mkdir()
    (own / "hosts.toml").write_text(
        'server = "https://own.example"\nca = "/etc/containerd/certs.d/own.example/ca.crt"\n'
    )
    (own / "ca.crt").write_text("theirs")
    before = host.content()
    host.up(BOTH)
    (host.directory / "mirror.example" / "client.key").write_text("theirs")
    assert host.up(BOTH) == []
    assert host.up({}) == ["remove files of registry mirror.example docker.io"]
    assert host.content() == {**before, "mirror.example/client.key": b"theirs"}
    assert not (host.directory / "docker.io").exists()
    assert host.up({}) == []


def test_a_ca_in_another_directory_is_kept(host: Host, tmp_path: Path) -> None:
    """The cluster CA, which its registry's entries reference, is shared and must not be deleted."""
    ca = tmp_path / "ca.crt"
    ca.write_text("the cluster's")
    (host.directory / "own:5000").mkdir(parents=True)
    (host.directory / "own:5000/hosts.toml").write_text(f'# Written by kbootstrap\nca = "{ca}"\n')
    assert host.up({}) == ["remove files of registry own:5000"]
    assert ca.exists()


@pytest.mark.parametrize("changes", range(4))
def test_an_unused_ca_is_deleted_even_after_a_killed_run(host: Host, changes: int) -> None:
    host.up(BOTH)
    without = {**BOTH, "mirror.example": LOGIN}
    host.up(without, changes)
    host.up(without)
    assert host.up(without) == []
    assert sorted(host.content()) == ["docker.io/hosts.toml", "mirror.example/hosts.toml"]
