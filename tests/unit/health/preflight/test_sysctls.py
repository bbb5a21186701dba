"""Other files that set the cluster's kernel parameters, read by the real script from a directory tree."""

import re
from collections.abc import Mapping
from pathlib import Path

import pytest

from kbootstrap.facts.system.sysctls import SysctlSettings
from tests.support.local_host import shell
from tests.support.preflight_facts import cluster, host_facts, warnings

CLUSTER = cluster()
OFF = "net.ipv4.ip_forward=0\n"


def warned(root: Path, files: Mapping[str, str]) -> list[str]:
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    fact = SysctlSettings()
    output = shell(re.sub(r" /(etc|run|usr)/", rf" {root}/\1/", fact.command)).stdout
    found = fact.value(output.replace(bytes(root), b""))
    return [problem.message for problem in warnings(CLUSTER, {"w1": host_facts(CLUSTER, "w1", {fact: found})})]


@pytest.mark.parametrize(
    ("files", "ending"),
    [
        ({"etc/sysctl.d/99-x.conf": OFF}, "kbootstrap's value wins"),
        ({"usr/lib/sysctl.d/99-x.conf": " -net/ipv4/ip_forward =\t0 \n"}, "kbootstrap's value wins"),
        ({"etc/sysctl.d/zzz.conf": OFF}, "wins at the next boot"),
        ({"etc/ufw/sysctl.conf": OFF, "etc/ufw/ufw.conf": "ENABLED=yes\n"}, "wins at the next boot"),
    ],
)
def test_a_conflicting_file_is_named(files: dict[str, str], ending: str, tmp_path: Path) -> None:
    [message] = warned(tmp_path, files)
    assert message.startswith(f"w1: /{next(iter(files))} sets net.ipv4.ip_forward = 0, the cluster needs 1")
    assert message.endswith(ending)


def test_sysctl_conf_is_named_once(tmp_path: Path) -> None:
    (tmp_path / "etc/sysctl.d").mkdir(parents=True)
    (tmp_path / "etc/sysctl.d/99-sysctl.conf").symlink_to("../sysctl.conf")
    [message] = warned(tmp_path, {"etc/sysctl.conf": OFF})
    assert "sysctl --system" in message


@pytest.mark.parametrize(
    "files",
    [
        {"etc/sysctl.d/99-x.conf": f"#{OFF}; {OFF}vm.swappiness=1\n"},
        {"etc/sysctl.d/99-x.conf": f"{OFF}net.ipv4.ip_forward = 1\n"},
        {"etc/sysctl.d/99-x.conf": "fs.inotify.max_user_watches=9999999\n"},
        {"etc/sysctl.d/99-x.conf": "", "usr/lib/sysctl.d/99-x.conf": OFF},
        {"etc/sysctl.d/10-defaults.conf": OFF},
        {"etc/ufw/sysctl.conf": OFF, "etc/ufw/ufw.conf": "ENABLED=no\n"},
    ],
)
def test_no_conflict(files: dict[str, str], tmp_path: Path) -> None:
    assert warned(tmp_path, files) == []
