import hashlib
import os
import stat
import sys
from pathlib import Path

import pytest

from kbootstrap.artifacts.artifact import ArtifactKind
from kbootstrap.artifacts.deb.apt import Apt, for_architecture
from kbootstrap.artifacts.deb.packages import PackageSet, fetch_packages
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Event, Note
from tests.support.cost import at_most_calls

APT = """\
#!{python} -IS
import os, sys
from pathlib import Path

argv, home = sys.argv[1:], Path({home!r})
options = dict(word.split("=", 1) for before, word in zip(argv, argv[1:]) if before == "-o")
words = [word for before, word in zip([""] + argv, argv) if before != "-o" and word != "-o"]
with (home / "calls").open("a") as calls:
    calls.write(" ".join([Path(sys.argv[0]).name, *words]) + "\\n")
(home / "proxy").write_text(os.environ.get("https_proxy", ""))
if (home / "broken").exists():
    print("E: Unable to locate package", file=sys.stderr)
    sys.exit(100)
status = Path(options["Dir::State::status"]).read_text()
if words[0] == "show":
    for name in words[2:]:
        print(f"Package: {{name}}\\nVersion: 1.0\\nDepends: x (>= 1.0),\\n y\\nProvides: {{name}}-virtual\\n"
              f"Filename: pool/{{name}}.deb\\n"
              f"SHA256: 0\\nDescription: words\\n more words\\n")
elif words[0] == "install":
    for name in ("libnl", "keepalived", "nginx"):
        if f"Package: {{name}}\\n" not in status:
            print(f"Inst {{name}} (1:2.0-1 Debian:12/stable, Debian-Security:12/stable [amd64]) []")
            print(f"Conf {{name}} (1:2.0-1 Debian:12/stable [amd64])")
elif words[0] == "download":
    for word in words[2:]:
        name = word.split(":")[0]
        Path(f"{{name}}_1%3a2.0-1_amd64.deb").write_text(f"the package {{name}}")
"""


OLD = "1:1.9-3"


class FakeApt:
    def __init__(self, home: Path) -> None:
        self.home = home
        (home / "bin").mkdir(parents=True)
        for name in ("apt-get", "apt-cache"):
            script = home / "bin" / name
            script.write_text(APT.format(python=sys.executable, home=str(home)))
            script.chmod(script.stat().st_mode | stat.S_IXUSR)

    def calls(self) -> list[str]:
        calls = self.home / "calls"
        return calls.read_text().splitlines() if calls.exists() else []


@pytest.fixture
def apt(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FakeApt:
    fake = FakeApt(tmp_path / "apt")
    monkeypatch.setenv("PATH", f"{fake.home / 'bin'}:/usr/bin:/bin")
    return fake


def resolve(
    cache: Cache, installed: set[str], status: str | None = None, events: list[Event] | None = None
) -> PackageSet:
    return fetch_packages(
        ["keepalived", "nginx"],
        release="bookworm",
        arch="amd64",
        installed=dict.fromkeys(installed, OLD),
        cache=cache,
        emit=(events if events is not None else []).append,
        status=status,
    )


def names(found: PackageSet) -> list[str]:
    return [deb.ref.name for deb in found.debs]


def test_missing_packages_are_listed_in_installation_order(apt: FakeApt, cache: Cache) -> None:
    found = resolve(cache, set())
    assert names(found) == ["libnl", "keepalived", "nginx"]
    for deb in found.debs:
        assert deb.ref.kind is ArtifactKind.PACKAGE
        assert deb.ref.version == "1:2.0-1"
        assert deb.path.read_text() == f"the package {deb.ref.name}"
        assert deb.sha256 == hashlib.sha256(deb.path.read_bytes()).hexdigest()
    assert found.size == sum(deb.size for deb in found.debs)


def test_apt_uses_the_proxy(apt: FakeApt, cache: Cache) -> None:
    proxy = {"https_proxy": "http://proxy.example:3128"}
    fetch_packages(["nginx"], release="bookworm", arch="amd64", installed={}, cache=cache, environment=proxy)
    assert (apt.home / "proxy").read_text() == "http://proxy.example:3128"


def test_installed_packages_are_omitted(apt: FakeApt, cache: Cache) -> None:
    assert names(resolve(cache, {"libnl", "bash"})) == ["keepalived", "nginx"]
    assert "apt-cache show --no-all-versions bash libnl" in apt.calls()


def test_the_dpkg_status_has_the_installed_versions(apt: FakeApt, tmp_path: Path) -> None:
    """The newest version's dependencies are omitted: with them, apt would consider the package broken."""
    status = Apt(tmp_path, "bookworm", "amd64", tmp_path / "status")
    status.status.touch()
    assert status.dpkg_status({"bash": OLD}) == (
        f"Package: bash\nVersion: {OLD}\nProvides: bash-virtual\nStatus: install ok installed\n\n"
    )
    assert status.dpkg_status({}) == ""


def test_a_hosts_dpkg_status_is_used_unchanged(apt: FakeApt, cache: Cache) -> None:
    assert names(resolve(cache, set(), "Package: keepalived\nVersion: 1\n")) == ["libnl", "nginx"]
    assert not any(call.startswith("apt-cache") for call in apt.calls())


def test_the_second_call_uses_only_the_cache(apt: FakeApt, cache: Cache) -> None:
    found = resolve(cache, {"bash"})
    calls = apt.calls()
    assert resolve(cache, {"bash"}) == found
    assert apt.calls() == calls
    with at_most_calls(3_000):
        resolve(cache, {"bash"})


def test_a_package_that_another_host_needed_is_not_fetched_again(apt: FakeApt, cache: Cache) -> None:
    resolve(cache, {"libnl"})
    resolve(cache, set())
    downloads = [call for call in apt.calls() if " download " in call]
    assert [call.split()[3:] for call in downloads] == [
        ["keepalived:amd64=1:2.0-1", "nginx:amd64=1:2.0-1"],
        ["libnl:amd64=1:2.0-1"],
    ]


def test_a_lost_file_is_fetched_again(apt: FakeApt, cache: Cache) -> None:
    lost = resolve(cache, set()).debs[0]
    lost.path.unlink()
    assert resolve(cache, set()).debs[0] == lost
    assert lost.path.exists()


def test_packages_are_refreshed_weekly_and_kept_on_failure(apt: FakeApt, cache: Cache) -> None:
    found = resolve(cache, set())
    (answer,) = (cache.root / "packages").iterdir()
    os.utime(answer, (1, 1))
    before = len(apt.calls())
    assert resolve(cache, set()) == found
    again = apt.calls()[before:]
    assert any(" install " in call for call in again)
    assert not any(" download " in call for call in again), "the same versions are not fetched again"
    os.utime(answer, (1, 1))
    (apt.home / "broken").touch()
    events: list[Event] = []
    assert resolve(cache, set(), events=events) == found
    assert [event.level for event in events if isinstance(event, Note)] == ["warning"]


def test_an_unknown_package_is_reported(apt: FakeApt, cache: Cache) -> None:
    (apt.home / "broken").touch()
    with pytest.raises(ArtifactError, match="bookworm") as caught:
        resolve(cache, set())
    assert "Unable to locate package" in (caught.value.output or "")
    assert caught.value.hint


def test_a_missing_apt_is_reported(cache: Cache, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ArtifactError, match="no apt-get"):
        resolve(cache, set())


def test_ubuntu_has_other_servers_for_arm64(monkeypatch: pytest.MonkeyPatch) -> None:
    own = "URIs: http://de.archive.ubuntu.com/ubuntu/\nURIs: http://security.ubuntu.com/ubuntu\nURIs: http://a.example/ubuntu"
    ports = "URIs: http://ports.ubuntu.com/ubuntu-ports/\nURIs: http://ports.ubuntu.com/ubuntu-ports\nURIs: http://a.example/ubuntu"
    monkeypatch.setattr("platform.machine", lambda: "x86_64")
    assert (for_architecture(own, "amd64"), for_architecture(own, "arm64")) == (own, ports)
    monkeypatch.setattr("platform.machine", lambda: "aarch64")
    assert for_architecture(ports, "amd64").count("http://archive.ubuntu.com/ubuntu") == 2
