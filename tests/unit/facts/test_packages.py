"""What dpkg has installed, and whether apt finds more."""

import subprocess

import pytest

from kbootstrap.distros.facts import InstalledPackages, SourcesReachable

SHOWN = b"""\
ii adduser 3.134
hi kubelet 1.2-3
iU nginx 1.22.1-9+deb12u10
iHRpci.ids 0.0~2023.04.11-1
rc old 1
it libc-bin 2.36-9+deb12u14
"""
"""`dpkg-query` output after an interrupted installation. Only fully installed packages count, held or not."""


def test_only_fully_installed_packages_are_listed() -> None:
    script = f"dpkg-query() {{ cat; }}\n{InstalledPackages().command}"
    output = subprocess.run(["bash", "-c", script], input=SHOWN, capture_output=True, check=True).stdout
    assert InstalledPackages().value(output) == {"adduser": "3.134", "kubelet": "1.2-3"}


def test_a_host_without_dpkg_has_none() -> None:
    assert InstalledPackages().value(b"") == {}


@pytest.mark.parametrize(("published", "answers"), [(True, True), (False, False)])
def test_package_source_reachability(tmp_path, published, answers):
    """Uses the real apt, with a local directory as its source."""
    release = tmp_path / "source/dists/stable/InRelease"
    release.parent.mkdir(parents=True)
    if published:
        release.write_text("Suite: stable\n")
    (tmp_path / "sources.list").write_text(f"deb [trusted=yes] file:{tmp_path}/source stable main\n")
    configuration = tmp_path / "apt.conf"
    configuration.write_text(f'Dir::Etc {{ SourceList "{tmp_path}/sources.list"; SourceParts "/dev/null"; }};\n')
    question = SourcesReachable((("APT_CONFIG", str(configuration)),))
    output = subprocess.run(["sh", "-c", question.command], capture_output=True, check=False).stdout
    assert question.value(output) is answers
