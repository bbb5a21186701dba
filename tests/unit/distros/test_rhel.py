"""What a host of the RHEL family gets, and what preflight says of it. tests/e2e/test_dnf.py runs its scripts."""

import socket
import subprocess
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest

from kbootstrap.components.host import distro as host_steps
from kbootstrap.distros.catalogue import distro_with, for_own_distro
from kbootstrap.distros.debian import DEBIAN
from kbootstrap.distros.rhel import RHEL
from kbootstrap.errors import PreflightFailed
from kbootstrap.events import ignore
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.network.reachability import PeerPort, PeerPorts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.preflight.distro import CONFLICTS, CURL_CAN_READ, ENFORCING, check_distro
from kbootstrap.planning.artifacts import hosts_supplied_from_here, with_artifact_settings
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.shell import sh
from kbootstrap.steps.file import File
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.preflight_facts import facts

CLUSTER = TOPOLOGIES["vip"]
ROCKY: dict[str, Any] = {"os": "rocky", "os_version": "9.6", "os_like": ("rhel",), "missing_tools": ("apt-get",)}


def shell(script: str) -> str:
    return subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False).stdout.strip()


@pytest.mark.parametrize(
    ("ids", "family"),
    [("rhel fedora", RHEL), ("ol fedora", DEBIAN), ("rocky rhel centos", RHEL), ("openEuler", RHEL), ("pop", DEBIAN)],
)
def test_hosts_and_the_control_machine_agree_on_the_family(ids: str, family: object) -> None:
    script = for_own_distro(lambda distro: sh(t"echo {distro.nginx_user}"))
    assert distro_with(ids.split()) is family
    assert shell(script.replace(". /etc/os-release", f"ID='{ids}' ID_LIKE=")) == distro_with(ids.split()).nginx_user


@pytest.mark.parametrize("topology", TOPOLOGIES)
def test_no_file_has_debians_names(topology: str) -> None:
    debian = ctx(TOPOLOGIES[topology], TOPOLOGIES[topology].hosts[0].name)
    for host in (debian.host, debian.cluster.hosts[-1]):
        rocky = replace(debian, host=host, facts=Facts({Identity(): replace(debian.facts[Identity()], **ROCKY)}))
        for name in ("nginx", "edge", "packages", *(("keepalived", "registry") if host == debian.host else ())):
            for step in COMPONENTS[name].steps(rocky):
                text = f"{step!r} {step.content if isinstance(step, File) else ''!s}"
                assert not [word for word in ("www-data", "nogroup", "libnginx", " modules/ngx") if word in text]


def test_preflight() -> None:
    def findings(host_name: str, changed: dict[Any, object], **identity: Any) -> list[tuple[str, bool]]:
        host = CLUSTER.host(host_name)
        found = check_distro(CLUSTER, host, facts(CLUSTER, host, changed, **identity))
        return [(one.message.partition(",")[0], one.fatal) for one in found]

    assert findings("w1", {CURL_CAN_READ: False}) == [
        ("AppArmor confines curl: unless it may read /etc/kubernetes", False)
    ]
    hardened: dict[Any, object] = {ENFORCING: True, CONFLICTS: ("fapolicyd.service",)}
    assert findings("w1", hardened) == []
    assert findings("w1", {ENFORCING: False}, **ROCKY) == [("runs rocky 9.6", False)]
    assert findings("w1", hardened, **ROCKY)[1:] == [
        ("SELinux is enforcing", True),
        ("has fapolicyd.service enabled", False),
    ]


def test_the_control_machine_cannot_supply_rpm_packages() -> None:
    cluster = with_artifact_settings(CLUSTER, packages="control-machine")
    seen = {"cp1": facts(cluster, cluster.host("cp1")), "w1": facts(cluster, cluster.host("w1"), **ROCKY)}
    assert hosts_supplied_from_here(cluster, seen, {}, None, ignore) == {"cp1"}  # w1 lacks nothing
    connections: Any = {"w1": None}
    with pytest.raises(PreflightFailed) as refusal:
        hosts_supplied_from_here(cluster, seen, connections, None, ignore, {"w1": ["socat"]})
    assert refusal.value.problems[0].message.endswith("it needs socat")


@pytest.mark.parametrize("configured", ["enforcing", "permissive"])
def test_reset_restores_selinux_as_configured(configured: str, tmp_path: Path) -> None:
    config = tmp_path / "config"
    config.write_text(original := f"# SELINUX= can be\nSELINUX={configured}\nSELINUXTYPE=targeted\n")
    commands = 'mode=Enforcing; getenforce() { echo $mode; }; setenforce() { echo "to $1"; mode=Permissive; }'
    change = host_steps._SET_PERMISSIVE.script
    script = f"{commands}\n{change}\n{change}\ngrep ^SELINUX= {config}\n{host_steps.RESTORE_SELINUX.script}"
    output = shell(script.replace("/etc/selinux", str(tmp_path)).replace("/var/lib/kbootstrap", str(tmp_path)))
    assert output.splitlines()[2:] == ["SELINUX=permissive", *(["to 1"] if configured == "enforcing" else [])]
    assert config.read_text() == original


def test_ports_are_tested_without_perl() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        peers = tuple(PeerPort(IPv4Address("127.0.0.1"), one.getsockname()[1]) for one in (listening, bound))
        output = shell(f"perl() {{ return 127; }}\n{PeerPorts(peers).command}")
    assert list(PeerPorts(peers).value(output.encode()).values()) == ["open", "closed"]
