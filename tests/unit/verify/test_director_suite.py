"""What `verify` checks on LVS directors: hosts whose kernel forwards API connections."""

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify import layout
from kbootstrap.verify.catalogue import host_suites
from kbootstrap.verify.reports.report import CaseOutcome, OutcomeStatus
from tests.support.golden.contexts import TOPOLOGIES, slowed
from tests.support.verify.world import Answer, RecordedHost, failed_tests, outcomes_of

SUITE = "hosts/test_director.py"
DIRECTOR = "lb1"
CLUSTER = TOPOLOGIES["lvs-dr"]
CONNECTIONS = """\
-A -t 198.18.0.100:6443 -s wlc
-a -t 198.18.0.100:6443 -r 198.18.0.11:6443 -g -w 100
-a -t 198.18.0.100:6443 -r 198.18.0.12:6443 -g -w 100
-a -t 198.18.0.100:6443 -r 198.18.0.13:6443 -g -w 100
-A -t 198.18.0.200:80 -s rr
-a -t 198.18.0.200:80 -r 198.18.0.99:80 -m -w 1
"""
HEALTHY = (Answer("/readyz", "ok"), Answer("ipvsadm", CONNECTIONS))


def run_suite(*broken: Answer, cluster: Cluster = CLUSTER) -> list[CaseOutcome]:
    host = RecordedHost(DIRECTOR, {}, (*broken, *HEALTHY))
    return outcomes_of(DIRECTOR, [SUITE], {DIRECTOR: host}, cluster=cluster)


@pytest.mark.parametrize("topology", ["lvs-dr", "lvs-tunnel", "lvs-nat"])
def test_directors_do_not_query_the_virtual_ip(topology: str) -> None:
    cluster = TOPOLOGIES[topology]
    suites = host_suites(cluster, cluster.host(DIRECTOR))
    assert SUITE in suites
    assert "hosts/test_endpoint.py" not in suites
    for name in ("cp1", "w1"):
        others = host_suites(cluster, cluster.host(name))
        assert "hosts/test_endpoint.py" in others
        assert SUITE not in others


def test_load_balancers_with_nginx_query_the_virtual_ip() -> None:
    cluster = TOPOLOGIES["load-balancers"]
    suites = host_suites(cluster, cluster.host(DIRECTOR))
    assert "hosts/test_endpoint.py" in suites
    assert SUITE not in suites


def test_a_director_queries_the_proxy_of_each_control_plane_host() -> None:
    host = RecordedHost(DIRECTOR, {}, HEALTHY)
    outcomes = outcomes_of(DIRECTOR, [SUITE], {DIRECTOR: host}, cluster=CLUSTER)
    assert {outcome.verdict for outcome in outcomes} == {OutcomeStatus.PASSED}
    requests = [command for command in host.commands if "/readyz" in command]
    assert [command.partition("--connect-to ")[2] for command in requests] == [
        f"::198.18.0.1{number}:6445 https://198.18.0.100:6443/readyz" for number in (1, 2, 3)
    ]


def test_an_unresponsive_proxy_is_named() -> None:
    outcomes = run_suite(Answer("198.18.0.12:6445", exit_code=28, stderr="timed out"))
    assert failed_tests(outcomes) == {"test_proxy[cp2]"}
    [finding] = [outcome.finding for outcome in outcomes if outcome.finding]
    assert (finding.found, finding.message) == ("timed out", "on cp2: journalctl -u kube-endpoint-nginx")


@pytest.mark.parametrize(
    ("old", "new", "fails"),
    [
        ("-r 198.18.0.12:6443 -g -w 100", "-r 198.18.0.12:6443 -g -w 0", {"test_real_server[cp2]"}),
        ("-r 198.18.0.12:6443 -g -w 100", "-r 198.18.0.12:6443 -m -w 100", {"test_real_server[cp2]"}),
        ("198.18.0.13:6443", "198.18.0.13:6445", {"test_real_server[cp3]", "test_service"}),
        ("-s wlc", "-s rr", {"test_service"}),
        ("-s wlc", "-s wlc -p 300", {"test_service"}),
        ("-A -t 198.18.0.200:80 -s rr", "-a -t 198.18.0.100:6443 -r 198.18.0.99:6443 -g -w 100", {"test_service"}),
        (CONNECTIONS, "", {"test_service", *(f"test_real_server[cp{number}]" for number in (1, 2, 3))}),
    ],
)
def test_an_ipvs_table_that_differs_from_the_inventory_fails(old: str, new: str, fails: set[str]) -> None:
    assert old in CONNECTIONS
    assert failed_tests(run_suite(Answer("ipvsadm", CONNECTIONS.replace(old, new)))) == fails


@pytest.mark.parametrize("topology", ["lvs-tunnel", "lvs-nat"])
def test_each_method_and_scheduler_as_ipvsadm_prints_them(topology: str) -> None:
    flag, port, chooses = {
        "lvs-tunnel": ("-i --tun-type ipip", 6443, "wlc -p 300"),
        "lvs-nat": ("-m", 6445, "sh"),
    }[topology]
    lines = [f"-A -t 198.18.0.100:6443 -s {chooses}"]
    lines += [f"-a -t 198.18.0.100:6443 -r 198.18.0.1{number}:{port} {flag} -w 100" for number in (1, 2, 3)]
    table = Answer("ipvsadm", "\n".join(lines) + "\n")
    outcomes = run_suite(table, cluster=TOPOLOGIES[topology])
    assert failed_tests(outcomes) == set()
    assert len(outcomes) == 7


def test_timeouts_are_scaled() -> None:
    """Both the response timeouts and the command timeouts are scaled."""
    host = RecordedHost(DIRECTOR, {}, HEALTHY)
    outcomes_of(DIRECTOR, [SUITE], {DIRECTOR: host}, cluster=slowed(CLUSTER, 2.5))
    requests = [command for command in host.commands if command.startswith("curl")]
    assert len(requests) == 3
    assert all("--max-time 13 " in command for command in requests)
    assert host.allowed == {75.0}


def test_the_kernel_requirements_of_a_director() -> None:
    nat = TOPOLOGIES["lvs-nat"]
    assert layout.modules(nat, nat.host(DIRECTOR)) == ("ip_vs", "ip_vs_sh")
    without_sync = {one.name for one in layout.sysctls(nat, nat.host(DIRECTOR))}
    assert {"net.ipv4.vs.conntrack", "net.ipv4.vs.expire_quiescent_template"} <= without_sync
    assert "net.ipv4.vs.sync_threshold" not in without_sync
    synced = {one.name: one.value for one in layout.sysctls(CLUSTER, CLUSTER.host(DIRECTOR))}
    assert synced["net.ipv4.vs.sync_threshold"] == "3 0"
    assert "net.ipv4.vs.conntrack" not in synced
