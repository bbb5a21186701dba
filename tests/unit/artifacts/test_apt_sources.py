"""Which of this machine's package sources are the distribution's."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest

from kbootstrap.artifacts.deb import sources

MIRROR = "http://mirror.example/debian"
KEY = "Signed-By: \n -----BEGIN PGP PUBLIC KEY BLOCK-----\n .\n mQINB\n -----END PGP PUBLIC KEY BLOCK-----\n"
THIRD_PARTIES = {
    "docker.list": "deb [arch=amd64 signed-by=/etc/apt/keyrings/d.asc] https://docker.example/linux/debian {} stable",
    "vendor.list": "deb [signed-by=/usr/share/keyrings/vendor-archive-keyring.gpg] https://v.example/debian {} main",
    "apt-key.list": "deb http://ppa.example/one/ppa/ubuntu {} main",
    "browser.list": "deb http://browser.example/deb stable main",
    "flat.list": "deb https://flat.example/deb/ /",
    "ppa.sources": "Types: deb\nURIs: https://ppa.example/two/ppa/ubuntu/\nSuites: {}\nComponents: main\n" + KEY,
    "off.sources": "Enabled: no\nTypes: deb\nURIs: http://off.example/debian\nSuites: {}\nComponents: main",
    "old.list.save": "deb http://old.example/debian {} main",
    "error.list": "<html>404</html>\ndeb [oops",
}
Configure = Callable[..., None]


@pytest.fixture
def configure(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Configure:
    def write(text: str, system: str = "debian", own: str = "bookworm", others: dict[str, str] = THIRD_PARTIES) -> None:
        monkeypatch.setattr(sources, "CONFIGURATION", tmp_path)
        monkeypatch.setattr(sources, "read_os_release", lambda: {"ID": system, "VERSION_CODENAME": own})
        (tmp_path / "sources.list.d").mkdir()
        (tmp_path / ("sources.list.d/own.sources" if "URIs" in text else "sources.list")).write_text(text)
        for name, other in others.items():
            (tmp_path / "sources.list.d" / name).write_text(other.format(own))

    return write


def listed(release: str, arch: str = "amd64") -> list[str]:
    text = sources.distribution_sources(release, arch)
    return [" ".join(fields) for fields in re.findall(r"URIs: (.*)\nSuites: (.*)\nComponents: (.*)", text)]


@pytest.mark.parametrize("release", ["bookworm", "trixie"])
@pytest.mark.parametrize("written", ["bookworm", "stable"])
def test_debians_installer(configure: Configure, written: str, release: str) -> None:
    configure(
        f"deb cdrom:[Debian GNU/Linux 12 DVD]/ {written} main\n#deb http://off.example/debian {written} main\n"
        f"deb {MIRROR}/ {written} main # ours\ndeb {MIRROR} {written} main contrib\ndeb-src {MIRROR} {written} main x\n"
        f"deb {MIRROR} {written}-backports main\ndeb {MIRROR}-security {written}-security main\n"
    )
    assert listed(release) == [f"{MIRROR} {release} main contrib", f"{MIRROR}-security {release}-security main"]


def test_ubuntu_with_a_mirror_list_keeps_its_key_and_gains_universe(configure: Configure) -> None:
    uri, key = "mirror+file:/etc/apt/apt-mirrors.txt", "Signed-By: /usr/share/keyrings/ubuntu-archive-keyring.gpg\n"
    text = f"## Types: x\n\nTypes: deb\n# note\nURIs: {uri}\nSuites: noble\n noble-updates\nComponents: main\n{key}"
    configure(text, "ubuntu", "noble")
    assert listed("noble") == [f"{uri} noble main universe", f"{uri} noble-updates main universe"]
    assert sources.distribution_sources("noble", "amd64").count(key) == 2


def test_sources_of_the_wanted_release_are_preferred(configure: Configure) -> None:
    configure(f"deb {MIRROR} bookworm main\ndeb http://new.example/debian trixie main")
    assert listed("trixie") == ["http://new.example/debian trixie main"]


def test_sources_of_the_wanted_architecture_are_preferred(configure: Configure) -> None:
    configure(f"deb [arch=amd64,i386] {MIRROR} bookworm main\ndeb [arch=arm64] http://a.example/debian bookworm main")
    assert listed("bookworm") == [f"{MIRROR} bookworm main"]
    assert listed("bookworm", "arm64") == ["http://a.example/debian bookworm main"]


def test_a_private_mirror_keeps_its_key(configure: Configure) -> None:
    text = f"Types: deb\nURIs: https://company.example/os\nSuites: bookworm\nComponents: main\n{KEY}"
    configure(text, others={})
    assert sources.distribution_sources("bookworm", "amd64") == text


def test_no_sources(configure: Configure) -> None:
    configure("", others={name: THIRD_PARTIES[name] for name in ("docker.list", "browser.list")})
    assert listed("bookworm") == []
