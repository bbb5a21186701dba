"""`lab up` names all that the machine lacks before it builds anything, and loads kernel modules."""

import sys
from pathlib import Path

import pytest

from kbootstrap.artifacts.deb import sources
from kbootstrap.errors import LabError
from kbootstrap.events import Event, Note, ignore
from kbootstrap.lab import base, machine, modules
from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import standard

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="a lab needs Linux")


@pytest.fixture(autouse=True)
def bare_machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A machine without binaries and package sources, which has loaded overlay but not br_netfilter."""
    for name in ("PATH", "HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.setattr(sources, "CONFIGURATION", tmp_path)
    monkeypatch.setattr(machine, "STATE", tmp_path / "state")
    monkeypatch.setattr(modules, "_PRESENT_IF_LOADED", {"overlay": tmp_path, "br_netfilter": tmp_path / "loaded"})


def install(binary: Path, script: str) -> None:
    binary.write_text(f"#!/bin/sh\n{script}\n")
    binary.chmod(0o755)


def test_everything_is_named_at_once(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("os.geteuid", lambda: 1000)
    install(tmp_path / "modprobe", "exit 1")
    install(tmp_path / "ip", """echo '[{"ifname": "vpn", "addr_info": [{"local": "198.18.0.1", "prefixlen": 16}]}]'""")
    with pytest.raises(LabError) as caught:
        Lab.up(standard())
    expected = ("root privileges", "mmdebstrap", "has no br_netfilter,", "interface vpn", "no package source")
    for words, line in zip(expected, caught.value.message.splitlines()[1:], strict=True):
        assert words in line
    assert len((caught.value.hint or "").splitlines()) == len(expected)
    assert {path.name for path in tmp_path.iterdir()} == {"modprobe", "ip"}


def test_kmod_is_needed_only_to_load_a_module(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(modules, "find_modprobe", lambda: None)
    with pytest.raises(LabError, match="iproute2, kmod, mmdebstrap"):
        Lab.up(standard())
    (tmp_path / "loaded").touch()
    with pytest.raises(LabError, match="iproute2, mmdebstrap"):
        Lab.up(standard())


def test_modules_are_loaded_once_and_announced(tmp_path: Path) -> None:
    install(tmp_path / "modprobe", f'echo "$*" >>{tmp_path}/loaded')
    events: list[Event] = []
    modules.load(events.append)
    modules.load(events.append)
    assert (tmp_path / "loaded").read_text() == "--all br_netfilter\n"
    assert events == [Note("loading kernel modules on this machine: br_netfilter")]


def test_a_failed_build_shows_the_cause_but_no_proxy_password(tmp_path: Path) -> None:
    (tmp_path / "sources.list").write_text("deb file:/srv/mirror trixie main")
    install(tmp_path / "apt-config", """echo 'Acquire::http::Proxy "http://me:secret@proxy.example";'""")
    install(tmp_path / "unshare", f'echo "$*" >{tmp_path}/argv; /bin/cat >&2; exit 25')
    with pytest.raises(LabError, match=r"mmdebstrap could not build .*trixie") as caught:
        base.ensure_root(tmp_path, base.Recipe("bare"), ignore, "trixie")
    assert "URIs: copy:/srv/mirror" in (caught.value.output or "")
    assert "secret" not in (tmp_path / "argv").read_text()


def test_a_long_hook_that_fails_does_not_hide_the_cause(tmp_path: Path) -> None:
    hook = "true\n" * 50
    (tmp_path / "sources.list").write_text("deb file:/srv/mirror trixie main")
    install(tmp_path / "apt-config", "true")
    install(tmp_path / "unshare", f"echo 'E: Release file is expired\nE: command failed: {hook}' >&2; exit 25")
    with pytest.raises(LabError) as caught:
        base.ensure_root(tmp_path, base.Recipe("bare", after_install=hook), ignore, "trixie")
    assert caught.value.output == "E: Release file is expired\nE: command failed: …"
