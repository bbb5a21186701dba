"""Apiservers that a failed run removed from a proxy's list are restored, even if they are not ready yet."""

import subprocess
from dataclasses import replace
from pathlib import Path

from kbootstrap.components.endpoint.health import SCRIPT
from kbootstrap.components.endpoint.upstreams import RestoreApiservers, apiserver_upstreams
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.network.proxies import ProxyUpstreams, Upstream
from tests.support.golden.contexts import TOPOLOGIES, ctx

OUT = Upstream("198.18.0.11", "out", "planned, for 731 s more; ready", "2026-11-21T04:00:00Z")
IN, UNREADY = Upstream("198.18.0.12", "in", "ready", "-"), Upstream("198.18.0.13", "unready", "timed out", "-")


def seen(*servers: Upstream) -> Facts:
    return Facts({ProxyUpstreams(SCRIPT): servers})


def test_only_drained_apiservers_are_restored() -> None:
    assert RestoreApiservers(30).diff(seen(IN, UNREADY), frozenset()) is None
    change = RestoreApiservers(30).diff(seen(OUT, IN, UNREADY), frozenset())
    assert change is not None
    assert change.script == f"{SCRIPT} in 198.18.0.11 30 || :"
    assert "for 731 s more" in change.diff
    assert not change.disrupts


def test_an_unready_apiserver_does_not_block_the_run(tmp_path: Path) -> None:
    """The script removes the marker first, and then waits."""
    program = tmp_path / "kube-endpoint"
    program.write_text("#!/bin/sh\nexit 1\n")
    program.chmod(0o755)
    change = RestoreApiservers(30).diff(seen(OUT), frozenset())
    assert change is not None
    subprocess.run(["sh", "-euc", change.script.replace(str(SCRIPT), str(program))], check=True)


def test_hosts_without_a_proxy_have_no_steps() -> None:
    vip = TOPOLOGIES["vip"]
    assert apiserver_upstreams(ctx(vip, "w1")) == []
    assert apiserver_upstreams(ctx(vip, "cp2")) == [RestoreApiservers(30)]


def test_the_apiserver_of_a_replaced_host_is_not_waited_for() -> None:
    context = replace(ctx(TOPOLOGIES["vip"], "cp2"), joining=frozenset({"cp1"}))
    [step], address = apiserver_upstreams(context), str(context.cluster.host("cp1").address)
    change = step.diff(seen(Upstream(address, "out", "planned", "-")), frozenset())
    assert change is not None
    assert change.script == f"{SCRIPT} in {address} 1 || :"
