"""keepalived's isolation check, with real sockets."""

import re
import socket
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import PurePosixPath

from kbootstrap.components.endpoint import keepalived
from kbootstrap.components.endpoint.keepalived import _Alive, _Others, _others
from kbootstrap.model.cluster import Cluster
from kbootstrap.render.renderer import render
from kbootstrap.steps.file import File
from tests.golden.contexts import TOPOLOGIES, ctx, slowed

MANY = 100
"""More connections than any test makes."""


@contextmanager
def unresponsive() -> Iterator[str]:
    """An address whose accept queue is full, so that the kernel drops new connections."""
    with listening() as address, socket.create_connection(_pair(address)):
        yield address


@contextmanager
def listening(backlog: int = 0) -> Iterator[str]:
    """An address that accepts the given number of connections, plus one."""
    with socket.socket() as plug:
        plug.bind(("127.0.0.1", 0))
        plug.listen(backlog)
        yield f"127.0.0.1:{plug.getsockname()[1]}"


def _pair(address: str) -> tuple[str, int]:
    host, _, port = address.partition(":")
    return host, int(port)


def probe(proxies: tuple[str, ...], daemons: tuple[str, ...] = (), slow: int = 10_000_000, seconds: int = 1) -> int:
    return run(render("keepalived/others.sh.j2", _Others(proxies, daemons, slow_microseconds=slow)), seconds)


def run(script: bytes, seconds: int) -> int:
    """The exit code of the script when it checks for the given time."""
    return subprocess.run(["bash", "-s", str(seconds)], input=script, check=False, capture_output=True).returncode


def test_one_reachable_host_is_enough() -> None:
    with listening(MANY) as healthy, unresponsive() as gone:
        assert probe((healthy,)) == 0
        assert [probe(both) for both in ((gone, healthy), (healthy, gone))] == [0, 0], "whoever's turn it is"
        assert probe((gone,), (healthy,)) == 0


def test_an_outage_between_two_checks_is_detected() -> None:
    with listening() as once:
        assert probe((once,)) != 0


def test_an_outage_is_detected_in_every_checked_second() -> None:
    with listening(2) as thrice:
        assert probe((thrice,), seconds=1) == 0
    with listening(2) as thrice:
        assert probe((thrice,), seconds=2) != 0


@contextmanager
def proxy(answers: int) -> Iterator[int]:
    """The port of a proxy that passes the given number of liveness checks and then stops."""

    def serve() -> None:
        for _ in range(answers):
            with plug.accept()[0] as line:
                line.sendall(b"ok\n")
        plug.close()

    with socket.create_server(("127.0.0.1", 0)) as plug, ThreadPoolExecutor() as pool:
        port = plug.getsockname()[1]
        pool.submit(serve)
        yield port


def test_a_proxy_is_alive_until_it_stops() -> None:
    for answers, seconds, code in ((1, 1, 0), (2, 2, 0), (1, 2, 1)):
        with proxy(answers) as port:
            assert run(render("keepalived/alive.sh.j2", _Alive((port,), 1)), seconds) == code


def test_isolation_is_detected() -> None:
    with unresponsive() as one, unresponsive() as other:
        assert probe((one, other), (other,)) != 0


def test_an_overloaded_host_does_not_report_isolation() -> None:
    with unresponsive() as one:
        assert probe((one,), slow=1) == 0


def test_no_probe_process_is_left_waiting() -> None:
    """Otherwise, each second would leave one more process waiting for an unreachable host."""
    with unresponsive() as gone, listening(MANY) as healthy:
        probe((gone,), (healthy, gone))
        probe((gone,), (gone,))
        waiting = subprocess.run(["ss", "-Htn", "dst", gone], capture_output=True, text=True, check=True)
        assert "SYN-SENT" not in waiting.stdout


def test_a_refused_connection_is_not_a_response() -> None:
    assert probe(("127.0.0.1:1",)) != 0


def test_the_only_vip_candidate_does_not_probe() -> None:
    """The other hosts reach the API through the VIP, so waiting for them first would deadlock."""
    vip = TOPOLOGIES["vip"]
    first, *workers = (host for host in vip.hosts if host.name == "cp1" or not host.is_control_plane)
    more = [replace(workers[0], name=f"more{number}") for number in range(3)]
    assert _others(ctx(replace(vip, hosts=(first, *workers, *more)), "cp1")) is None


def test_hosts_probe_different_targets_at_a_time() -> None:
    tier = TOPOLOGIES["load-balancers"]
    turns = [
        re.findall(r"PROXIES\[(.*) %", content)
        for name in ("lb1", "lb2")
        if (content := written(tier, name, keepalived.USEFUL_SCRIPT))
    ]
    assert turns == [["(EPOCHSECONDS + $1)"], ["(EPOCHSECONDS + 1 + $1)"]]


def written(of: Cluster, name: str, path: PurePosixPath) -> str:
    """The content of one of keepalived's files on a host."""
    made = [step for step in keepalived.keepalived(ctx(of, name)) if isinstance(step, File)]
    return next(step.content.decode() for step in made if step.path == path)


def test_slow_hosts_have_longer_probe_timeouts() -> None:
    slow = slowed(TOPOLOGIES["lvs-dr"], 4)
    config, script = (written(slow, "lb1", path) for path in (keepalived.CONFIG, keepalived.USEFUL_SCRIPT))
    assert "vrrp_rlimit_rttime 400000\n" in config
    assert "connect_timeout 4\n" in config
    assert "timeout 40\n" in config
    assert "any_reachable 1.2 " in script
    assert "any_reachable 2.8 " in script
    assert "> 8000000))" in script
    assert "read -r -t 0.5 " in script, "it is asked every second, however slow the host is"
    assert f'"{keepalived.USEFUL_SCRIPT} 4"\n  interval 4\n' in config, "by one process in four seconds"
    config, alive, useful = (
        written(slowed(TOPOLOGIES["vip"], 4), "cp1", path)
        for path in (keepalived.CONFIG, keepalived.ALIVE_SCRIPT, keepalived.USEFUL_SCRIPT)
    )
    assert "timeout 16\n" in config
    assert "read -r -t 4 response" in alive
    assert "--max-time 20 " in useful


def test_scaling_never_shortens_timeouts() -> None:
    plain, hasty = (
        written(of, "lb1", keepalived.CONFIG) for of in (TOPOLOGIES["lvs-dr"], slowed(TOPOLOGIES["lvs-dr"], 0.1))
    )
    assert hasty == plain


def test_kubelets_are_probed_too() -> None:
    """They respond before they have reached the API, unlike anything else on a worker."""
    targets = _others(ctx(TOPOLOGIES["vip"], "cp1"))
    assert targets is not None
    assert len([address for address in targets.daemons if address.endswith(":10250")]) == len(targets.proxies)


def test_a_host_with_only_one_peer_does_not_probe() -> None:
    vip = TOPOLOGIES["vip"]
    assert _others(ctx(vip, "cp1")) is not None
    assert all(_others(ctx(vip, host.name)) is None for host in vip.hosts if host.is_load_balancer)
