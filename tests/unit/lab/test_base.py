"""Where the packages of a base root come from."""

import pytest

from kbootstrap.errors import LabError
from kbootstrap.lab import base

CONFIGURED = """\
deb http://mirror.example.com/debian bookworm main
deb http://mirror.example.com/debian bookworm main
deb http://mirror.example.com/debian bookworm-updates main
deb http://mirror.example.com/debian-security bookworm-security main
deb http://tools.example.com/apt stable main
"""


@pytest.fixture(autouse=True)
def machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(base, "run", lambda _: CONFIGURED)
    monkeypatch.setattr(base, "_own_release", lambda: "bookworm")


@pytest.mark.parametrize("release", ["bookworm", "trixie"])
def test_another_release_uses_this_machines_repositories(release: str) -> None:
    assert base.apt_sources(release).splitlines() == [
        f"deb http://mirror.example.com/debian {release} main",
        f"deb http://mirror.example.com/debian {release}-updates main",
        f"deb http://mirror.example.com/debian-security {release}-security main",
    ]


def test_sources_configured_for_a_release_are_used(monkeypatch: pytest.MonkeyPatch) -> None:
    own = "deb http://new.example.com/debian trixie main\n"
    monkeypatch.setattr(base, "run", lambda _: CONFIGURED + own)
    assert base.apt_sources("trixie") == own


def test_missing_package_sources_are_reported(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(base, "run", lambda _: "")
    with pytest.raises(LabError, match="no package source for trixie"):
        base.apt_sources("trixie")
