"""Runs the checks' shell code against recorded etcd 3.6.16 output and stubs of the host's binaries."""

import re
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.checks.catalogue import CHECKS, KUBECTL, CheckContext
from kbootstrap.checks.check import Check
from kbootstrap.facts.system.boot import BOOT_ID
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.thresholds import ETCD_RAFT_LAG
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.golden.tools import needs
from tests.support.local_host import api_says, shell

HEALTH = """\
http://127.0.0.1:23793 is healthy: successfully committed proposal: took = 10.491995ms
http://127.0.0.1:23792 is healthy: successfully committed proposal: took = 12.723131ms
http://127.0.0.1:23791 is healthy: successfully committed proposal: took = 3.135389ms
"""
THREE = """\
http://127.0.0.1:23792, 2943212f5e2cf73, 3.6.16, 3.6.0, 20 kB, 16 kB, 20%, 2.1 GB, false, false, 2, 11, 11, , , false
http://127.0.0.1:23793, 3760a4ec3b84f7fa, 3.6.16, 3.6.0, 20 kB, 16 kB, 20%, 2.1 GB, false, false, 2, 11, 11, , , false
http://127.0.0.1:23791, bdae9bbc11dd390d, 3.6.16, 3.6.0, 25 kB, 16 kB, 34%, 2.1 GB, true, false, 2, 11, 11, , , false
"""
WITH_A_LEARNER = """\
http://[::1]:23792, 2943212f5e2cf73, 3.6.16, 3.6.0, 299 kB, 274 kB, 9%, 2.1 GB, false, false, 2, 246, 246, , , false
http://[::1]:23794, 30998cd2c07cd489, 3.6.16, 3.6.0, 287 kB, 274 kB, 5%, 2.1 GB, false, true, 2, 246, 246, , , false
http://[::1]:23793, 3760a4ec3b84f7fa, 3.6.16, 3.6.0, 287 kB, 274 kB, 5%, 2.1 GB, false, false, 2, 246, 246, , , false
http://[::1]:23791, bdae9bbc11dd390d, 3.6.16, 3.6.0, 287 kB, 274 kB, 5%, 2.1 GB, true, false, 2, 246, 246, , , false
"""
ONE_UNREACHABLE = """\
http://127.0.0.1:23792, 2943212f5e2cf73, 3.6.16, 3.6.0, 299 kB, 283 kB, 6%, 2.1 GB, false, false, 2, 247, 247, , , false
http://127.0.0.1:23791, bdae9bbc11dd390d, 3.6.16, 3.6.0, 287 kB, 283 kB, 2%, 2.1 GB, true, false, 2, 251, 251, , , false
"""
OF_ETCD_3_5 = """\
http://127.0.0.1:23792, 2943212f5e2cf73, 3.5.26, 20 kB, false, false, 2, 11, 11,
"""


def check(name: str, cluster: Cluster, host: str) -> Check:
    return CHECKS[name](CheckContext(cluster, cluster.host(host), cluster.hosts))


@pytest.fixture
def binaries(tmp_path: Path) -> Path:
    """A directory for stub binaries."""
    return tmp_path


def write_stub(directory: Path, name: str, text: str) -> str:
    file = directory / name
    file.write_text(f"#!/bin/sh\n{text}")
    file.chmod(0o755)
    return str(file)


def run_sync_check(directory: Path, status: str, *, healthy: bool = True, members: int = 3) -> tuple[bool, str]:
    """Run `etcd-in-sync` once with this etcdctl output."""
    (directory / "health").write_text(HEALTH)
    (directory / "status").write_text(status)
    text = (
        f'case "$*" in *health*) cat "{directory}/health"; exit {0 if healthy else 1} ;;'
        f' *) cat "{directory}/status" ;; esac'
    )
    vip = TOPOLOGIES["vip"]
    keep = {"cp1", "cp2", "cp3"} if members == 3 else {"cp1"}
    cluster = replace(vip, hosts=tuple(host for host in vip.hosts if host.name in keep))
    probe = check("etcd-in-sync", cluster, "cp1").probe
    assert OWN.etcdctl in probe
    result = shell(probe.replace(OWN.etcdctl, write_stub(directory, "etcdctl", text)))
    return result.ok, result.text.removeprefix(HEALTH.strip()).strip()


def lagging(entries: int) -> str:
    """Return status output with large indexes, in which the second member lags by this many entries."""
    first, second, third = THREE.replace("11, 11", "1000000011, 1000000011").splitlines()
    return "\n".join((first, second.replace("1000000011, ,", f"{1000000011 - entries}, ,"), third)) + "\n"


def test_members_in_sync(binaries: Path) -> None:
    assert run_sync_check(binaries, THREE) == (True, "")
    assert run_sync_check(binaries, THREE.splitlines()[2] + "\n", members=1) == (True, "")


def test_a_small_lag_is_tolerated(binaries: Path) -> None:
    assert run_sync_check(binaries, lagging(ETCD_RAFT_LAG)) == (True, "")


@pytest.mark.parametrize(
    ("status", "output"),
    [
        (lagging(ETCD_RAFT_LAG + 1), "3 of 3 members, 0 learners, 1001 raft entries apart"),
        (WITH_A_LEARNER, "4 of 3 members, 1 learners, 0 raft entries apart"),
        (WITH_A_LEARNER.split("\n", 1)[1], "3 of 3 members, 1 learners, 0 raft entries apart"),
        (ONE_UNREACHABLE, "2 of 3 members, 0 learners, 4 raft entries apart"),
        (OF_ETCD_3_5, "1 of 3 members, 0 learners, 0 raft entries apart"),
        ("", "0 of 3 members, 0 learners, 0 raft entries apart"),
    ],
)
def test_members_out_of_sync(status: str, output: str, binaries: Path) -> None:
    assert run_sync_check(binaries, status) == (False, output)


def test_there_are_more_members_while_etcd_moves(binaries: Path) -> None:
    assert run_sync_check(binaries, THREE, members=1) == (True, "")


@pytest.mark.parametrize(
    ("errors", "passes"),
    [
        (("Active Alarm(s): NOSPACE ",) * 2, True),
        (("Active Alarm(s): NOSPACE ", "context deadline exceeded"), False),
        ((), False),
    ],
)
def test_only_alarms_are_ignored(errors: tuple[str, ...], passes: bool, binaries: Path) -> None:
    lines = "".join(f"echo 'https://a:2379 is unhealthy: failed to commit proposal: {one}' >&2\n" for one in errors)
    etcdctl = write_stub(binaries, "etcdctl", f"{lines}exit 1")
    assert shell(check("etcd-serving", TOPOLOGIES["vip"], "cp1").probe.replace(OWN.etcdctl, etcdctl)).ok == passes


def test_one_unhealthy_member_fails_the_check(binaries: Path) -> None:
    assert not run_sync_check(binaries, THREE, healthy=False)[0]


@pytest.mark.parametrize(
    ("output", "ready"),
    [
        ("v1.36.4 True", True),
        ("v1.36.4 False", False),
        ("v1.36.4 Unknown", False),
        ("v1.36.3 True", False),
        ("v1.36.40 True", False),
        ("", False),
    ],
)
def test_a_node_is_ready_with_its_version(output: str, ready: bool, binaries: Path) -> None:
    probe = check("node-ready", TOPOLOGIES["vip"], "w1").probe
    assert f"{KUBECTL} get node w1 " in probe
    result = shell(probe.replace(KUBECTL, write_stub(binaries, "kubectl", f"echo '{output}'")))
    assert (result.ok, result.text) == (ready, output)


@pytest.mark.parametrize(
    ("answers", "led"),
    [
        (["09:00.1 09:00.2", "09:02.1 09:02.2"], True),
        (["09:00.1 09:00.2", "09:00.1 09:00.2", "09:00.1 09:01.2", "09:02.1 09:01.2"], True),
        (["09:00.1 09:00.2"], False),
        (["09:00.1 09:00.2", "09:02.1 09:00.2"], False),
        (["09:00.1 09:00.2", "09:00.1 09:02.2"], False),
    ],
)
def test_leaders_renew_their_leases(answers: list[str], led: bool, binaries: Path) -> None:
    """The last response repeats."""
    for number, answer in enumerate(answers, start=1):
        (binaries / f"{number}").write_text(answer)
    text = (
        f"cd {binaries}; tries=$(($(cat tries 2>/dev/null || echo 0) + 1)); echo $tries >tries\n"
        f'[ -e "$tries" ] || tries={len(answers)}; cat "$tries"'
    )
    probe = check("leaders-elected", TOPOLOGIES["vip"], "cp1").probe
    stubs = f"remaining() {{ [ $(cat {binaries}/tries) -lt 6 ] && echo 9 || echo 1; }}; sleep() {{ :; }}\n"
    result = shell(stubs + probe.replace(KUBECTL, write_stub(binaries, "kubectl", text)))
    assert result.ok is led
    assert led or result.text == "not renewed since 09:00.1 09:00.2"


@pytest.mark.parametrize(
    ("answer", "known"),
    [
        ('{"status":{"nodeInfo":{"machineID":"m","bootID":"%s"}}}', True),
        ('{"status":{"nodeInfo":{"machineID":"m","bootID":"8d2183ce-8ba0-4d5c-b7a4-3f8e1a4c1f2e"}}}', False),
        ('{"kind":"Status","code":404}', False),
        ("", False),
    ],
)
def test_the_boot_id_check_requires_the_current_boot(answer: str, known: bool) -> None:
    boot = Path(BOOT_ID).read_text().strip()
    result = shell(api_says(answer.replace("%s", boot)) + check("boot-id-reported", TOPOLOGIES["vip"], "w1").probe)
    assert result.ok is known
    assert known or result.text == f"the API does not have the boot ID {boot}"


def test_an_unknown_node_is_not_ready(binaries: Path) -> None:
    probe = check("node-ready", TOPOLOGIES["vip"], "w1").probe
    assert not shell(probe.replace(KUBECTL, write_stub(binaries, "kubectl", "echo NotFound >&2; exit 1"))).ok


@pytest.mark.parametrize(("runs", "ready", "passes"), [(True, True, True), (True, False, False), (False, False, True)])
def test_a_stopped_apiserver_does_not_block_the_rollout(runs: bool, ready: bool, passes: bool) -> None:
    """An API server that is running but not ready must be investigated first."""
    fakes = f"systemctl() {{ [ {int(runs)} = 1 ]; }}; curl() {{ [ {int(ready)} = 1 ]; }}\n"
    for name, expected in (("apiserver-ready-or-stopped", passes), ("apiserver-ready", ready)):
        assert shell(fakes + check(name, TOPOLOGIES["vip"], "cp1").probe).ok == expected


def test_which_host_runs_the_probe() -> None:
    """The member itself, or any member for other hosts; node checks run on the control plane."""
    external, vip = TOPOLOGIES["external-etcd"], TOPOLOGIES["vip"]
    assert check("etcd-in-sync", vip, "cp2").run_on[0] == "cp2"
    assert check("etcd-in-sync", external, "cp1").run_on == ("etcd1", "etcd2", "etcd3")
    assert check("node-ready", vip, "w1").run_on == ("cp1", "cp2", "cp3")
    assert check("apiserver-ready", vip, "cp2").run_on == ()


def test_local_probes_name_their_host() -> None:
    vip = TOPOLOGIES["vip"]
    assert "https://198.18.0.12:6443/readyz" in check("apiserver-ready", vip, "cp2").probe
    assert "https://198.18.0.100:6443/readyz" in check("endpoint-ready", vip, "cp2").probe
    limited = CHECKS["nodes-ready"](CheckContext(vip, vip.host("cp1"), (vip.host("cp1"), vip.host("w1"))))
    assert set(re.findall(r"node/(\w+)", limited.probe)) == {"cp1", "w1"}


def test_a_pod_of_an_add_on_that_does_not_start_is_named(binaries: Path) -> None:
    text = """\
case $* in
  *'rollout status deployments/metrics-server'*) echo 'error: timed out'; exit 1 ;;
  *'get pods --selector=app.kubernetes.io/part-of=metrics-server'*) printf 'a:  \\nb: ErrImagePull not found\\n' ;;
esac
"""
    probe = check("addons-ready", TOPOLOGIES["addons"], "cp1").probe
    result = shell("remaining() { echo 1; }\n" + probe.replace(KUBECTL, write_stub(binaries, "kubectl", text)))
    assert (result.ok, result.text) == (False, "error: timed out\nb: ErrImagePull not found")
    assert check("addons-ready", TOPOLOGIES["single"], "solo").probe == ""


@needs("shellcheck")
def test_shellcheck_accepts_every_check(tmp_path: Path) -> None:
    """All checks go in one file, each in a subshell. A faulty script is confirmed to be rejected."""
    scripts = {
        found.script()
        for cluster in (TOPOLOGIES["vip"], TOPOLOGIES["external-etcd"], TOPOLOGIES["addons"])
        for name in CHECKS
        if (found := check(name, cluster, cluster.hosts[0].name)).probe
    }
    assert len(scripts) > len(CHECKS)
    assert shellcheck(tmp_path, scripts) == ""
    assert "SC2046" in shellcheck(tmp_path, {Check("wrong", "test $(cat /x) = y", 1).script()})


def shellcheck(directory: Path, scripts: set[str]) -> str:
    """Return shellcheck's findings."""
    file = directory / "all.sh"
    file.write_text("#!/bin/sh\n" + "".join(f"(\n{script})\n" for script in sorted(scripts)))
    command = ["shellcheck", "--format=gcc", "--severity=warning", str(file)]
    return subprocess.run(command, capture_output=True, text=True, check=False).stdout
