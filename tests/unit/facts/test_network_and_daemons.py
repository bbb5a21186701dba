"""Reachability, latency and daemon status: output recorded from a real cluster, and this machine."""

import json
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from http.server import BaseHTTPRequestHandler, HTTPServer
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path, PurePosixPath
from threading import Thread

import pytest

from kbootstrap.facts.installed.etcd import EtcdStatus
from kbootstrap.facts.installed.health import NOT_CHECKED, Health
from kbootstrap.facts.installed.runs import LastLines, LockOwnerFile
from kbootstrap.facts.kubernetes.nodes import ApiService, ApiState, Lease, NodeState, Replicas
from kbootstrap.facts.network.reachability import MtuProbe, MtuResult, PeerPort, PeerPorts
from kbootstrap.facts.system.latency import SAMPLES, SyncLatency
from tests.support.local_host import read_here
from tests.support.responses import NO_RESPONSE, failed, listing, ok

OPEN = PeerPort(IPv4Address("198.18.7.12"), 2380)
CLOSED = PeerPort(IPv4Address("198.18.7.13"), 6443)
REFUSED = PeerPort(IPv4Address("198.18.7.21"), 10250)
DROPPED = PeerPort(IPv4Address("198.18.7.22"), 10250)


def test_a_refused_connection_proves_reachability() -> None:
    output = f"{OPEN} open\n{CLOSED} closed\n{REFUSED} blocked\n".encode()
    found = PeerPorts((OPEN, CLOSED, REFUSED, DROPPED)).value(output)
    assert found == {OPEN: "open", CLOSED: "closed", REFUSED: "blocked", DROPPED: "blocked"}


@pytest.mark.slow
def test_a_port_that_drops_connections_is_blocked() -> None:
    """A listener with a full backlog drops handshakes, as a firewall does."""
    with socket.create_server(("127.0.0.1", 0), backlog=0) as full, socket.create_connection(full.getsockname()):
        silent = PeerPort(IPv4Address("127.0.0.1"), full.getsockname()[1])
        fact = PeerPorts((silent,))
        assert read_here(fact)[fact] == {silent: "blocked"}


def test_local_ports() -> None:
    loopback = IPv4Address("127.0.0.1")
    with socket.create_server(("127.0.0.1", 0)) as listening, socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        opened = PeerPort(loopback, listening.getsockname()[1])
        closed = PeerPort(loopback, bound.getsockname()[1])
        fact = PeerPorts((closed, opened))
        assert read_here(fact)[fact] == {closed: "closed", opened: "open"}


def test_a_single_host_has_no_peers() -> None:
    fact = PeerPorts(())
    assert read_here(fact)[fact] == {}


def test_full_packets_that_get_lost() -> None:
    fact = MtuProbe((IPv4Address("198.18.7.12"), IPv4Address("198.18.7.13")))
    assert fact.value(b"198.18.7.13 yes no\n198.18.7.12 yes yes\n") == {
        IPv4Address("198.18.7.12"): MtuResult(small=True, large=True),
        IPv4Address("198.18.7.13"): MtuResult(small=True, large=False),
    }
    assert fact.value(b"\n") == {}


def test_local_disk_latency(tmp_path: Path) -> None:
    fact = SyncLatency(PurePosixPath(tmp_path / "not/there"))
    latencies = read_here(fact)[fact]
    assert len(latencies) == SAMPLES
    assert list(latencies) == sorted(latencies)
    assert not list(tmp_path.iterdir())


def test_latency_is_parsed_from_dd() -> None:
    output = b"2300 bytes (2.3 kB, 2.2 KiB) copied, 0.0284925 s, 80.7 kB/s\n2300 bytes copied, 9.7e-05 s, 23 MB/s\n"
    assert SyncLatency(PurePosixPath("/")).value(output) == (9.7e-05, 0.0284925)


class _UnreadyHandler(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200 if self.path == "/healthz" else 500)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


@contextmanager
def daemon() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), _UnreadyHandler) as server:
        Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_health_of_several_daemons_at_once() -> None:
    with daemon() as address, socket.socket() as bound:
        bound.bind(("127.0.0.1", 0))
        healthy, unhealthy = Health(f"{address}/healthz"), Health(f"{address}/readyz")
        gone = Health(f"http://127.0.0.1:{bound.getsockname()[1]}/", PurePosixPath("/no/ca"))
        seen = read_here(healthy, gone, unhealthy)
    assert seen[healthy].ok
    assert (seen[unhealthy].ok, seen[unhealthy].code) == (False, 500)
    assert (seen[gone].ok, seen[gone].code) == (False, 0)
    assert "connect" in seen[gone].error


def test_health_without_output() -> None:
    fact = Health("http://127.0.0.1/")
    assert Health.parse((fact,), b"") == {fact: NOT_CHECKED}


ENDPOINT_STATUS = b"""\
[{"Endpoint":"https://127.0.0.1:2379","Status":{"header":{"cluster_id":6956835986215418325,\
"member_id":13815897686646126984,"revision":655,"raft_term":3},"version":"3.6.16","dbSize":860160,\
"leader":12659615966976738685,"raftIndex":809,"raftTerm":3,"raftAppliedIndex":809,"dbSizeInUse":860160,\
"errors":["memberID:13815897686646126984 alarm:NOSPACE "],\
"storageVersion":"3.6.0","dbSizeQuota":8589934592,"downgradeInfo":{}}}]
"""
ETCDCTL = EtcdStatus(PurePosixPath("/usr/local/bin/etcdctl"))


def test_an_etcd_member() -> None:
    member = ETCDCTL.value(ENDPOINT_STATUS)
    assert member is not None
    assert (member.member, member.leader) == (13815897686646126984, 12659615966976738685)
    assert (member.version, member.db_bytes, member.raft_index, member.learner) == ("3.6.16", 860160, 809, False)
    assert member.alarms == ("memberID:13815897686646126984 alarm:NOSPACE ",)


@pytest.mark.parametrize(
    "output", [b"", b"null", b"[]", b"[{}]", b"Error: context deadline exceeded", b'[{"Status":1}]']
)
def test_an_unreachable_member(output: bytes) -> None:
    assert ETCDCTL.value(output) is None


GET = (
    b'{"kind":"NodeList","apiVersion":"v1","metadata":{"resourceVersion":"57984"},"items":[{"metadata":{"name"'
    b':"cp1","creationTimestamp":"2026-11-22T03:02:23Z"},"spec":{"podCIDR":"10.244.3.0/24"},"status":{"conditi'
    b'ons":[{"type":"PIDPressure","status":"False","message":"kubelet has sufficient PID available"},{"type":"'
    b'Ready","status":"True","message":"kubelet is posting ready status"}],"nodeInfo":{"kubeletVersion":"v1.36'
    b'.4"}}},{"metadata":{"name":"w1","creationTimestamp":"2026-11-22T03:02:11Z"},"spec":{"podCIDR":"10.244.0.'
    b'0/24","unschedulable":true},"status":{"conditions":[{"type":"Ready","status":"Unknown","message":"Kubele'
    b't stopped posting node status."}],"nodeInfo":{"kubeletVersion":"v1.36.4"}}}]}\n'
    b'{"kind":"LeaseList","apiVersion":"coordination.k8s.io/v1","metadata":{"resourceVersion":"57984"},"items"'
    b':[{"metadata":{"name":"kube-scheduler","creationTimestamp":"2026-11-22T03:02:09Z"},"spec":{"holderIdenti'
    b'ty":"cp2_c2db46ec-282d-47aa-9e89-b2a31124d488","leaseDurationSeconds":15,"acquireTime":"2026-11-22T03:02'
    b':09.628368Z","renewTime":"2026-11-22T03:21:55.392320Z","leaseTransitions":0}}]}\n'
)


NODE_LIST, LEASE_LIST = (ok(json.loads(line)) for line in GET.splitlines())
MISSING = failed(404)


def api_state(nodes=NODE_LIST, leases=LEASE_LIST, services=MISSING, dns=MISSING):
    return ApiState().value([leases, services, dns, MISSING, listing(), nodes])


def test_nodes_and_leases() -> None:
    view = api_state()
    assert view is not None
    created = datetime.fromisoformat("2026-11-22T03:02:23Z")
    assert view.nodes[0] == NodeState(
        "cp1",
        created,
        "1.36.4",
        "True",
        "kubelet is posting ready status",
        schedulable=True,
        pod_cidr=IPv4Network("10.244.3.0/24"),
    )
    assert (view.nodes[1].ready, view.nodes[1].schedulable) == ("Unknown", False)
    renewed = datetime.fromisoformat("2026-11-22T03:21:55.392320Z")
    assert view.leases == (Lease("kube-scheduler", "cp2_c2db46ec-282d-47aa-9e89-b2a31124d488", renewed),)


def test_a_node_that_never_reported_status() -> None:
    node = (
        b'{"metadata":{"name":"w9","creationTimestamp":"2026-11-22T03:02:23Z"},"spec":{},'
        b'"status":{"nodeInfo":{"kubeletVersion":""}}}'
    )
    view = api_state(listing(json.loads(node)), ok({"items": None}))
    assert view is not None
    assert (view.nodes[0].ready, view.nodes[0].schedulable, view.leases) == ("Unknown", True, ())


def test_unavailable_cluster_services() -> None:
    services = (
        b'{"kind":"APIServiceList","items":[{"metadata":{"name":"v1."},"spec":{},"status":{"conditions":[{"type":'
        b'"Available","status":"True"}]}},{"metadata":{"name":"v1beta1.metrics.k8s.io"},"spec":{"service":{"namespace":'
        b'"kube-system","name":"metrics-server"}},"status":{"conditions":[{"type":"Available","status":"False",'
        b'"message":"no endpoints"}]}}]}\n'
    )
    dns = b'{"kind":"Deployment","spec":{"replicas":2},"status":{"replicas":2,"readyReplicas":1}}\n'
    view = api_state(services=ok(json.loads(services)), dns=ok(json.loads(dns)))
    assert view is not None
    assert view.unavailable_services == (
        ApiService("v1beta1.metrics.k8s.io", "kube-system/metrics-server", "no endpoints"),
    )
    assert view.dns == Replicas(2, 1)
    without = api_state()
    assert without is not None
    assert (without.unavailable_services, without.dns) == ((), None)


@pytest.mark.parametrize("response", [NO_RESPONSE, failed(504)])
def test_a_partial_response_is_none(response) -> None:
    assert api_state(nodes=response) is api_state(leases=response) is None


def test_an_empty_cluster_is_a_valid_response() -> None:
    view = api_state(listing(), listing())
    assert view is not None
    assert view.nodes == ()


def test_the_end_of_a_file(tmp_path: Path) -> None:
    (tmp_path / "journal").write_text("1\n2\n3\n")
    there, missing = LastLines(str(tmp_path / "journal"), 2), LastLines(str(tmp_path / "none"), 2)
    seen = read_here(there, missing)
    assert (seen[there].split(), seen[missing].strip()) == (["2", "3"], "")


def test_a_lock_is_held_while_its_process_lives(tmp_path: Path) -> None:
    held, stale = tmp_path / "held", tmp_path / "stale"
    held.write_text('1 {"who": "root"}')
    stale.write_text('999999999 {"who": "root"}')
    facts = [LockOwnerFile(str(path)) for path in (held, stale, tmp_path / "none")]
    seen = read_here(*facts)
    assert [seen[fact].strip() for fact in facts] == ['1 {"who": "root"}', "", ""]
