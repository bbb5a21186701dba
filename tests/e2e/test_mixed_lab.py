"""LVS: load balancers in virtual machines, with their own kernels, forward connections to a cluster of containers."""

import http.client
import re
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Network

import pytest
import yaml

from kbootstrap.lab.spec import standard
from kbootstrap.pki.ca import CA
from tests.support.e2e.applications import NAMES, NamedProbe, application, deploy, external_ca, in_inventory, renew
from tests.support.e2e.applications import PROBES as EDGE_PROBES
from tests.support.e2e.drilling import changed, require_failed, require_passed
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import report, require_unnoticed, versions
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until, wait_until_healthy

SUBNET = IPv4Network("198.18.55.0/24")
VIP = str(SUBNET[100])
DIRECTORS = ["lb1", "lb2"]

ADVERT_SECONDS = 0.4
"""VRRP advertisement interval: a holder that misses three is considered down, and emulated hosts stall."""
PROBE_SECONDS = 0.25
"""Interval between a client's requests: 20 per second for each name would saturate the emulated directors."""
EDGE_SECONDS = 1.0
"""Interval between requests to an application: each takes 20 to 40 ms of an emulated director's only CPU."""
PROBES = ("--probe-rate", "2")
"""Application probes then use a tenth of a director's CPU. At five per second, a slow emulator has no time left beside
keepalived and logins, and no application responds."""
TIMEOUT = 10.0
"""The client timeout in seconds, as kubectl's for TLS: `verify` and `up` log in to emulated directors, which then have
little CPU left for clients."""
UP_SECONDS = 1800
"""Emulated directors install packages as slowly as they do everything else."""
SCALE = 4

LOST_POWER_SECONDS = 2.0
"""The outage budget for the loss of a director, as in the drills."""
HAND_OVER_SECONDS = 3.0
"""VRRP takes just over three advertisements, 1.2 s, or 0.1 to 0.65 s; the next request comes after
PROBE_SECONDS; emulated directors take some more."""
DEAD_SERVER_SECONDS = 14.0
"""keepalived checks every second, retries once a second later, and waits SCALE seconds each time: 10 s, and some
more for emulated directors."""


SYNC_SECONDS = 5.0
"""Time until the standby director knows a connection: the kernel syncs new ones after two to three seconds
(IPVS_SYNC_FLUSH_TIME). It resets those that it does not know."""
STATS_SECONDS = 2.5
"""Time until the statistics of IPVS include a connection: its estimator sums the CPUs' counters every two seconds."""
KEEPALIVE_SECONDS = 15
"""The keepalive interval of Go clients. With `nat`, a new director can route responses only once it has seen a packet
from the client, and a proxy closes a connection that is idle for a minute."""
KEEP_SECONDS = 60.0
"""An apiserver closes a connection that is idle for 90 s (its IdleTimeout)."""


@dataclass(slots=True)
class OpenConnection:
    """A long-lived connection to the API."""

    line: http.client.HTTPSConnection
    first: object
    """The original socket."""
    done: threading.Event = field(default_factory=threading.Event)
    turn: threading.Lock = field(default_factory=threading.Lock)

    def ask(self) -> int:
        """Send another request and return its status, or -1 if the connection was replaced."""
        with self.turn:
            self.line.request("GET", "/readyz")
            answer = self.line.getresponse()
            answer.read()
            return answer.status if self.line.sock is self.first else -1

    def keep(self) -> None:
        """Send requests periodically until stopped. A broken connection is replaced by a new one."""
        while not self.done.wait(KEEP_SECONDS):
            with suppress(OSError, http.client.HTTPException):
                self.ask()


@dataclass(frozen=True, slots=True)
class Mixed:
    """The cluster that these tests share."""

    testbed: Testbed
    outside: CA
    older: str
    """The version that the cluster was created with."""


@pytest.fixture(scope="module")
def mixed(testbeds: TestbedFactory) -> Mixed:
    lab = standard(name=f"{PREFIX}mixed", subnet=SUBNET, load_balancers=2, vm=["load-balancer"])
    settings = {
        "keepalived": {"advert_interval": ADVERT_SECONDS},
        "load_balancer": {"preferred": "lb1", "lvs": {}},
        "applications": in_inventory(),
        "timeouts": {"scale": SCALE},
    }
    testbed, outside = testbeds(lab, settings), external_ca()
    renew(testbed.directory, outside)
    return Mixed(testbed, outside, older=version(testbed))


@pytest.fixture(scope="module", params=["nat", "dr"])
def testbed(request: pytest.FixtureRequest, mixed: Mixed) -> Testbed:
    """The same cluster, with each forwarding method in turn."""
    configure(mixed.testbed, {"method": request.param})
    mixed.testbed.run("up", timeout=UP_SECONDS).expect(0, "is ready")
    deploy(mixed.testbed)
    return mixed.testbed


def configure(testbed: Testbed, lvs: Mapping[str, str] | None) -> None:
    """Switch the forwarding method, keeping the version that an upgrade has left in the inventory."""
    testbed.write({"load_balancer": {"lvs": lvs}, "cluster": {"kubernetes": version(testbed)}})


def version(testbed: Testbed) -> str:
    return str(yaml.safe_load(testbed.inventory.read_text())["cluster"]["kubernetes"])


@contextmanager
def api(testbed: Testbed) -> Iterator[Probe]:
    with probing(Probe(VIP, 6443, ca(testbed), interval=PROBE_SECONDS, timeout=TIMEOUT)) as probe:
        yield probe


@contextmanager
def open_connection(testbed: Testbed) -> Iterator[OpenConnection]:
    context = ssl.create_default_context(cadata=ca(testbed))
    line = http.client.HTTPSConnection(VIP, 6443, timeout=20, context=context)
    line.connect()
    for option in (socket.TCP_KEEPIDLE, socket.TCP_KEEPINTVL):
        line.sock.setsockopt(socket.IPPROTO_TCP, option, KEEPALIVE_SECONDS)
    line.sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    kept = OpenConnection(line, line.sock)
    keeper = threading.Thread(target=kept.keep)
    keeper.start()
    try:
        yield kept
    finally:
        kept.done.set()
        keeper.join()
        line.close()


def slowly(probe: NamedProbe) -> NamedProbe:
    """Return the probe with a request rate and timeout that suit emulated directors."""
    probe.interval, probe.timeout = EDGE_SECONDS, TIMEOUT
    return probe


def ca(testbed: Testbed) -> str:
    return testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt")


def holder(testbed: Testbed) -> list[str]:
    """The running load balancers that hold the VIP."""
    on = [host.name for host in testbed.lab.status() if host.name in DIRECTORS and host.ssh]
    shown = testbed.on_all(f"ip -4 -oneline address show to {VIP}/32", on)
    return [name for name, output in shown.items() if output]


def wait_for_lb1(testbed: Testbed) -> None:
    """Wait until lb1 holds the VIP: it is preferred, and takes over after 45 healthy seconds."""
    wait_until(lambda: holder(testbed) == ["lb1"], seconds=180, what="lb1 has the VIP")
    wait_until(lambda: len(servers(testbed, "lb2")) == 3, seconds=60, what="the other's table is full")


def servers(testbed: Testbed, director: str) -> list[str]:
    """The real servers in a director's table."""
    return re.findall(r"-a -t \S+ -r (\S+) ", testbed.ssh(director, "ipvsadm --save --numeric"))


def forwarded(testbed: Testbed) -> int:
    """How many connections lb1's kernel has forwarded."""
    time.sleep(STATS_SECONDS)
    output = testbed.ssh("lb1", "ipvsadm --list --numeric --stats --exact")
    found = re.search(rf"TCP\s+{VIP}:6443\s+(\d+)", output)
    assert found, output
    return int(found.group(1))


def test_a_second_run_is_empty_and_status_shows_the_table(testbed: Testbed) -> None:
    assert testbed.plan() == {}
    testbed.run("status").expect(0, "healthy", f"lb1 forwards {VIP}:6443", f"lb2 forwards {VIP}:6443")
    testbed.note(testbed.ssh("lb1", "ipvsadm --list --numeric"))


def test_it_is_verified_and_applications_have_their_certificates(testbed: Testbed, mixed: Mixed) -> None:
    wait_for_lb1(testbed)
    serials = {application(mixed.outside, name, VIP).serial() for name in NAMES}
    assert len(serials) == len(NAMES)
    verified = testbed.run("verify", "-v", timeout=UP_SECONDS)
    if verified.code != 0:
        testbed.note("\n".join(line for line in verified.out.splitlines() if "✓" not in line))
    verified.expect(0, "tests passed")


def test_every_control_plane_host_gets_connections(testbed: Testbed) -> None:
    wait_for_lb1(testbed)
    before = forwarded(testbed)
    with api(testbed) as probe:
        time.sleep(3)
    assert probe.failures() == []
    assert forwarded(testbed) - before >= len(probe.requests)
    assert len(servers(testbed, "lb1")) == 3


def test_manual_changes_to_the_ipvs_table_are_repaired(testbed: Testbed) -> None:
    server = servers(testbed, "lb1")[0]
    flag = {"nat": "-m", "dr": "-g"}[method(testbed)]
    testbed.ssh(
        "lb1", f"ipvsadm -e -t {VIP}:6443 -r {server} {flag} -w 0; ipvsadm -a -t {VIP}:6443 -r 198.18.55.9:6443"
    )
    assert list(testbed.plan()) == ["lb1"]
    testbed.run("up", timeout=UP_SECONDS).expect(0)
    assert testbed.plan() == {}
    testbed.ssh("lb1", "ipvsadm --clear")
    testbed.run("status").expect(7, "IPVS forwards nothing", "`kbootstrap up` restores its table")
    assert list(testbed.plan()) == ["lb1"]
    testbed.run("up", timeout=UP_SECONDS).expect(0)
    assert testbed.plan() == {}


def method(testbed: Testbed) -> str:
    return "nat" if testbed.ssh("lb1", "ls /etc/kbootstrap/lvs.nft", check=False) else "dr"


def test_a_director_without_power(testbed: Testbed) -> None:
    wait_for_lb1(testbed)
    with api(testbed) as probe, open_connection(testbed) as line:
        assert line.ask() == 200
        time.sleep(SYNC_SECONDS)
        since = time.monotonic()
        with testbed.without_power("lb1"):
            time.sleep(8)
            assert line.ask() == 200, "the other director knows the connection"
        wait_for_lb1(testbed)
        assert line.ask() == 200, "the restarted director synced the connection as standby"
    testbed.note(f"{method(testbed)}: a director without power: no answers for {probe.silence():.2f} s")
    assert probe.silence() < LOST_POWER_SECONDS, probe.summary(since)


def test_directors_hand_over_before_they_reboot(testbed: Testbed) -> None:
    wait_for_lb1(testbed)
    with api(testbed) as probe, open_connection(testbed) as line:
        assert line.ask() == 200
        since = time.monotonic()
        testbed.run("reboot", "--limit", "lb1", timeout=UP_SECONDS).expect(0)
        assert line.ask() == 200
        wait_for_lb1(testbed)
        assert line.ask() == 200, "the restarted director synced the connection as standby"
    testbed.note(f"{method(testbed)}: a director rebooted: no answers for {probe.silence():.2f} s")
    assert probe.silence() < HAND_OVER_SECONDS, probe.summary(since)


def test_a_real_server_without_power(testbed: Testbed) -> None:
    wait_for_lb1(testbed)
    with ExitStack() as afterwards, api(testbed) as probe:
        since = time.monotonic()
        afterwards.enter_context(testbed.without_power("cp2"))
        out = wait_until(lambda: len(servers(testbed, "lb1")) == 2, seconds=30, what="cp2 is out of the table")
        time.sleep(3)
        healed = time.monotonic()
        time.sleep(3)
    testbed.note(f"{method(testbed)}: a real server without power is out of the table after {out:.1f} s")
    assert probe.outage(since) < DEAD_SERVER_SECONDS, probe.summary(since)
    assert not [request for request in probe.failures() if request.began > healed]
    wait_until(lambda: len(servers(testbed, "lb1")) == 3, seconds=120, what="cp2 is back in the table")


def test_the_drill_of_a_real_server(testbed: Testbed) -> None:
    """The VIP's drills need a smaller cluster: see test_drills_lvs.py."""
    wait_for_lb1(testbed)
    wait_until_healthy(testbed)
    require_passed(testbed, "real-server-kill", options=PROBES)


def test_the_drill_fails_without_health_checks_of_real_servers(testbed: Testbed) -> None:
    """keepalived checks the real servers only every two hours."""
    config, reload = "/etc/kbootstrap/keepalived.conf", "systemctl reload kube-endpoint-keepalived"

    def settled() -> None:
        wait_until_healthy(testbed, seconds=180)

    with changed(testbed, DIRECTORS, config, "s/delay_loop .*/delay_loop 7200/", reload, settled):
        wait_for_lb1(testbed)
        require_failed(
            testbed, "real-server-kill", match="no load balancer forwards to it: did not happen", options=PROBES
        )


def test_an_upgrade_causes_no_downtime(testbed: Testbed, mixed: Mixed) -> None:
    """Upgrades with the first forwarding method, and rolls back with the second."""
    wait_for_lb1(testbed)
    there = version(testbed) == mixed.older
    way = ("--to", NEWER) if there else ("--rollback",)
    with ExitStack() as stack:
        clients = [stack.enter_context(probing(slowly(application(mixed.outside, name, VIP)))) for name in NAMES]
        page = str(testbed.directory / f"{method(testbed)}.html")
        done = testbed.run("upgrade", *way, *PROBES, "--report", page, timeout=UP_SECONDS)
    require_unnoticed(report(testbed, done, method(testbed)), *EDGE_PROBES)
    done.expect(0)
    assert versions(testbed) == {NEWER if there else mixed.older}
    for name, probe in zip(NAMES, clients, strict=True):
        testbed.note(f"{name}: {probe.summary(0)}")
        assert not probe.failures()


def test_lvs_is_taken_out_and_the_proxies_behind_it_only_then(testbed: Testbed) -> None:
    """Replaces LVS with Nginx; the next forwarding method starts from there."""
    wait_for_lb1(testbed)
    configure(testbed, None)
    with api(testbed) as probe:
        testbed.run("up", timeout=UP_SECONDS).expect(0)
    testbed.note(f"without LVS from now: {probe.summary(0)}")
    assert probe.silence() < HAND_OVER_SECONDS
    # The removal of the virtual server ends the open connections, and the probe has at most one.
    assert [request.error.partition(":")[0] for request in probe.failures()] in ([], ["ConnectionResetError"])
    assert testbed.plan() == {}
