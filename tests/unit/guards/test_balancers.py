"""Removing an apiserver from all proxies and restoring it, and stopping it during work on its etcd member."""

import re
import subprocess
from collections.abc import Sequence
from dataclasses import replace

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.guards import balancers
from kbootstrap.guards.balancers import START_ON_RELEASE, apiserver_stopped, out_of_balancers
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.settings import Timeouts
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BROKEN, Stage
from tests.support.local_host import shell

VIP, LOCAL = TOPOLOGIES["vip"], TOPOLOGIES["local"]
READY = "curl .*https://198.18.0.1[123]:6443/readyz"
PROGRAM = "/opt/kbootstrap/libexec/kube-endpoint"
SERVERS = "/etc/kbootstrap/nginx-apiservers.conf"
LISTED = f"grep -qsF -e ' 198.18.0.12:' -e ' 198.18.0.13:' {SERVERS} && grep -qsF ' 198.18.0.11:' {SERVERS}"
USABLE = f"[ -x {PROGRAM} ] && {{ {LISTED} || [ $? != 1 ]; }}"
OUT = f"if {USABLE}; then {PROGRAM} out 198.18.0.11 900; fi"
IN = f"if {USABLE}; then {PROGRAM} in 198.18.0.11 120; fi"
RELEASED = f"if {USABLE}; then {PROGRAM} in 198.18.0.11 2; fi"
ACTIVE = "systemctl is-active --quiet kube-apiserver.service"
STOP = "systemctl stop kube-apiserver.service"
START = "systemctl start kube-apiserver.service"
CONTROL_PLANE = ["cp1", "cp2", "cp3"]


def serving(cluster: Cluster = VIP, names: Sequence[str] = ()) -> Stage:
    """Set up healthy hosts on which every command of a guard succeeds."""
    stage = Stage(cluster, names)
    stage.expect(READY)
    stage.expect(".*kube-endpoint (out|in) .*")
    stage.expect("systemctl (is-active --quiet|stop|start) kube-apiserver.service")
    stage.expect(re.escape(START_ON_RELEASE))
    return stage


def proxy_commands(stage: Stage) -> dict[str, list[str]]:
    """Return the commands sent to each proxy."""
    found = {name: [line for line in lines if "kube-endpoint" in line] for name, lines in stage.ran.items()}
    return {name: lines for name, lines in found.items() if lines}


def test_the_apiserver_is_removed_from_all_proxies_and_restored() -> None:
    stage = serving()
    with out_of_balancers(stage.ctx("cp1")):
        assert proxy_commands(stage) == {name: [OUT] for name in CONTROL_PLANE}
    assert proxy_commands(stage) == {name: [OUT, IN] for name in CONTROL_PLANE}


def test_every_node_with_a_proxy_is_updated() -> None:
    stage = serving(LOCAL)
    with out_of_balancers(stage.ctx("cp1")):
        assert set(proxy_commands(stage)) == {"cp1", "cp2", "cp3", "w1", "w2"}


def test_managed_load_balancers_are_updated() -> None:
    stage = serving(TOPOLOGIES["load-balancers"])
    with out_of_balancers(stage.ctx("cp1")):
        assert proxy_commands(stage) == {name: [OUT] for name in ("lb1", "lb2")}
    assert proxy_commands(stage) == {name: [OUT, IN] for name in ("lb1", "lb2")}


def test_external_proxies_are_not_updated() -> None:
    stage = serving(TOPOLOGIES["external-endpoint"])
    with out_of_balancers(stage.ctx("cp1")):
        pass
    assert proxy_commands(stage) == {}


def test_only_connected_hosts_are_updated() -> None:
    stage = serving(names=["cp1", "cp3"])
    with out_of_balancers(stage.ctx("cp1")):
        pass
    assert set(proxy_commands(stage)) == {"cp1", "cp3"}


def test_after_a_failure_the_proxies_follow_its_readiness() -> None:
    stage = serving()
    with pytest.raises(CommandFailed, match="could not restart it"), out_of_balancers(stage.ctx("cp1")):
        raise BROKEN
    assert proxy_commands(stage) == {name: [OUT, RELEASED] for name in CONTROL_PLANE}


def test_a_partial_removal_is_undone_before_any_work(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(balancers, "REMOVE_SECONDS", 0.0)
    stage = Stage(VIP)
    stage.expect(READY)
    stage.expect(".* out .*", exit_code=1, stderr="198.18.0.11 stays in: no other apiserver is in and ready", on="cp3")
    stage.expect(".*kube-endpoint .*")
    with pytest.raises(CommandFailed) as caught, out_of_balancers(stage.ctx("cp1")):
        raise AssertionError("the work was begun")
    assert (caught.value.host, caught.value.message) == ("cp3", "could not remove the apiserver from the proxy")
    assert "no other apiserver is in and ready" in (caught.value.output or "")
    assert proxy_commands(stage) == {name: [OUT, IN] for name in CONTROL_PLANE}


def test_an_apiserver_that_does_not_return_to_a_proxy_is_an_error() -> None:
    stage = Stage(VIP)
    stage.expect(READY)
    stage.expect(".* in .*", exit_code=1, stderr="198.18.0.11 is not in: no 3 good answers in a row", on="cp2")
    stage.expect(".*kube-endpoint .*")
    with pytest.raises(CommandFailed, match="did not return") as caught, out_of_balancers(stage.ctx("cp1")):
        pass
    assert caught.value.host == "cp2"


def test_an_apiserver_that_is_not_serving_is_not_removed() -> None:
    stage = Stage(VIP)
    stage.expect(READY, exit_code=22, on="cp1")
    with out_of_balancers(stage.ctx("cp1")):
        pass
    assert list(stage.ran) == ["cp1"]


def test_a_single_apiserver_is_not_removed() -> None:
    single = replace(VIP, hosts=tuple(host for host in VIP.hosts if host.name in ("cp1", "w1")))
    stage = Stage(single)
    with out_of_balancers(stage.ctx("cp1")):
        pass
    assert stage.ran == {}


@pytest.mark.parametrize("guard", [out_of_balancers, apiserver_stopped])
def test_a_worker_has_no_apiserver(guard: object) -> None:
    stage = Stage(VIP)
    with guard(stage.ctx("w1")):  # type: ignore[operator]
        pass
    assert stage.ran == {}


def test_deadlines_are_scaled() -> None:
    slow = replace(VIP, settings=VIP.settings.model_copy(update={"timeouts": Timeouts(scale=2)}))
    stage = serving(slow)
    with out_of_balancers(stage.ctx("cp1")):
        pass
    assert proxy_commands(stage)["cp2"] == [OUT.replace("900", "1800"), IN.replace("120", "240")]


def test_an_apiserver_is_stopped_while_its_etcd_is_worked_on() -> None:
    stage = serving()
    with apiserver_stopped(stage.ctx("cp1")):
        assert stage.hosts["cp1"].commands[-1] == STOP
        assert stage.hosts["cp1"].held == [START_ON_RELEASE]
        assert proxy_commands(stage) == {name: [OUT] for name in CONTROL_PLANE}
    commands = [line for line in stage.hosts["cp1"].commands if not line.startswith("curl")]
    assert commands == [ACTIVE, OUT, START_ON_RELEASE, STOP, START, IN]
    assert [line for name in ("cp2", "cp3") for line in stage.hosts[name].commands] == [OUT, IN] * 2


def test_failed_work_restarts_and_restores_the_apiserver() -> None:
    stage = serving()
    with pytest.raises(CommandFailed, match="could not restart it"), apiserver_stopped(stage.ctx("cp1")):
        raise BROKEN
    assert START_ON_RELEASE in stage.hosts["cp1"].commands
    assert not stage.hosts["cp1"].held
    assert proxy_commands(stage) == {name: [OUT, RELEASED] for name in CONTROL_PLANE}


def test_the_apiserver_starts_when_the_session_ends() -> None:
    script = f'systemctl() {{ echo "$@"; }}; {START_ON_RELEASE}'
    with subprocess.Popen(["sh", "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as session:
        assert session.stdout.readline() == "\n"
        with pytest.raises(subprocess.TimeoutExpired):
            session.wait(0.1)
        assert session.communicate()[0] == "start --no-block kube-apiserver.service\n"


def test_an_inactive_apiserver_is_not_started() -> None:
    """It is not installed yet (a run was interrupted) or does not start. The work on etcd proceeds anyway."""
    stage = Stage(VIP)
    stage.expect(ACTIVE, exit_code=4, on="cp1")
    with apiserver_stopped(stage.ctx("cp1")):
        pass
    assert stage.ran == {"cp1": [ACTIVE]}


def test_an_apiserver_that_cannot_be_stopped() -> None:
    stage = Stage(VIP)
    stage.expect(STOP, exit_code=1, stderr="Job for kube-apiserver.service canceled.", on="cp1")
    stage.expect(".*")
    with pytest.raises(CommandFailed, match="could not stop the apiserver"), apiserver_stopped(stage.ctx("cp1")):
        raise AssertionError("the work was begun")


def test_an_apiserver_that_does_not_restart_is_left_to_the_health_checks() -> None:
    stage = Stage(VIP)
    stage.expect(START, exit_code=1, on="cp1")
    stage.expect(".*")
    with (
        pytest.raises(CommandFailed, match="could not start the apiserver again"),
        apiserver_stopped(stage.ctx("cp1")),
    ):
        pass
    assert proxy_commands(stage) == {name: [OUT, RELEASED] for name in CONTROL_PLANE}


@pytest.mark.parametrize("name", ["cp1", "etcd1"])
def test_an_apiserver_with_external_etcd_keeps_running(name: str) -> None:
    stage = Stage(TOPOLOGIES["external-etcd"])
    with apiserver_stopped(stage.ctx(name)):
        pass
    assert stage.ran == {}


@pytest.mark.parametrize(
    ("known", "called"), [((11,), False), ((11, 120), False), ((12, 13), False), ((11, 13), True), (None, True)]
)
def test_a_proxy_without_another_apiserver_is_skipped(known, called, tmp_path):
    """A single control-plane host gets peers, as after the restore of a lost quorum."""
    script, servers = tmp_path / "kube-endpoint", tmp_path / "servers"
    script.write_text("#!/bin/sh\necho called\n")
    script.chmod(0o755)
    if known:  # a missing list is for the script to report
        servers.write_text("".join(f"server 198.18.0.{last}:6443 max_fails=1;\n" for last in known))
    result = shell(OUT.replace(PROGRAM, str(script)).replace(SERVERS, str(servers)))
    assert (result.ok, result.stdout) == (True, b"called\n" if called else b"")
