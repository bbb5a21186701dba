"""Direct writes to etcd: which members get them, with which credentials, and their cleanup."""

import json
import re
import time
from base64 import b64decode
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from kbootstrap.errors import CommandFailed, Unreachable
from kbootstrap.events import Event
from kbootstrap.pki import paths
from kbootstrap.probes.application import ProbeNamespace
from kbootstrap.probes.cluster import etcd_writes
from kbootstrap.probes.cluster.etcd_writes import etcd_client, grant_lease, write_targets
from kbootstrap.probes.cluster.routes import TUNNEL_RATE, Routes
from kbootstrap.probes.ledger import build_ledger
from kbootstrap.probes.process import probing
from kbootstrap.probes.recording import Recording
from kbootstrap.probes.spec import Spec
from tests.support.fakes import FakeConnection
from tests.support.preflight_facts import cluster
from tests.support.probes.server import OK, Reaction, Request, Server, serving

STAGE = ProbeNamespace("kbootstrap-probe-0a1b2c", 30000)
ETCDCTL = "/usr/local/bin/etcdctl --command-timeout=10s "
LEASE = 0x1A2B


@dataclass
class FakeEtcd:
    """Keeps the keys that are put."""

    keys: dict[str, str] = field(default_factory=dict)

    def __call__(self, request: Request) -> Reaction:
        assert (request.method, request.path) == ("POST", "/v3/kv/put")
        put = json.loads(request.body)
        self.keys[b64decode(put["key"]).decode()] = put["lease"]
        return OK


def member(name: str = "cp1", revoking: Exception | None = None) -> FakeConnection:
    host = FakeConnection(name)
    host.expect(f"{ETCDCTL}del --prefix /kbootstrap-probe-", "0")
    host.expect(f"{ETCDCTL}lease grant 7200", f"lease {LEASE:x} granted with TTL(7200s)")
    host.expect(f"{ETCDCTL}lease revoke {LEASE:x}", f"lease {LEASE:x} revoked", error=revoking)
    return host


def test_each_key_is_put_once_and_attached_to_the_lease(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    played = FakeEtcd()
    with serving(tmp_path, played) as server:
        monkeypatch.setattr(etcd_writes, "SERVER_NAME", "127.0.0.1")
        host = with_ca(server)
        who = etcd_writes.credentials(host)
        probe = etcd_writes.probe([server.target], who, STAGE, LEASE, 40.0)
        assert probe.rate == TUNNEL_RATE, "the loopback is the end of a tunnel"
        recording = Recording((probe.name,))
        with probing(Spec("", replace(who, server_name="nobody"), (replace(probe, rate=40.0),)), recording):
            time.sleep(1.0)
    acknowledged = build_ledger(recording.samples().tracks).acknowledged
    assert len(acknowledged) > 10
    assert played.keys == {f"/{STAGE.namespace}/{name}": str(LEASE) for name in acknowledged}


def with_ca(server: Server) -> FakeConnection:
    host = FakeConnection()
    host.files[str(paths.ETCD_CA_CERTIFICATE)] = server.ca.certificate
    host.files[str(paths.ETCD_CA_KEY)] = server.ca.key
    return host


def test_stale_keys_are_deleted_first_and_own_keys_at_the_end() -> None:
    host, events = member(), list[Event]()
    with grant_lease(etcd_client(cluster(), {"cp1": host}), events.append) as lease:
        assert lease == LEASE
        assert host.commands == [f"{ETCDCTL}del --prefix /kbootstrap-probe-", f"{ETCDCTL}lease grant 7200"]
    assert host.commands[2:] == [f"{ETCDCTL}lease revoke {LEASE:x}"]
    assert events == []


def test_another_member_deletes_the_keys_when_the_first_is_down() -> None:
    first, second = member("cp1", revoking=Unreachable("no route to host")), member("cp2")
    with grant_lease(etcd_client(cluster(), {"cp1": first, "cp2": second}), lambda _event: None):
        pass
    assert second.commands == [f"{ETCDCTL}lease revoke {LEASE:x}"]


def test_failed_key_deletion_is_reported_and_not_fatal() -> None:
    host, events = FakeConnection(), list[Event]()
    host.expect(re.compile(".*del.*"), "0")
    host.expect(re.compile(".*grant.*"), f"lease {LEASE:x} granted with TTL(7200s)")
    host.expect(re.compile(".*revoke.*"), exit_code=1, stderr="context deadline exceeded")
    with grant_lease(etcd_client(cluster(), {"cp1": host}), events.append):
        pass
    assert "will expire" in str(events[0])


def test_fails_if_no_lease_is_granted() -> None:
    host = FakeConnection()
    host.expect(re.compile(".*del.*"), "0")
    host.expect(re.compile(".*grant.*"), "Error: no quorum")
    with (
        pytest.raises(CommandFailed, match="did not grant a lease"),
        grant_lease(etcd_client(cluster(), {"cp1": host}), lambda _event: None),
    ):
        pass


@pytest.mark.parametrize(
    ("hurt", "expected"),
    [((), ["cp1", "cp2", "cp3"]), (("cp2",), ["cp1", "cp3"]), (("cp1", "cp2", "cp3"), [])],
)
def test_members_with_a_fault_are_not_written_to(
    hurt: Sequence[str], expected: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only SSH reaches the members: if all get a fault, none of these connections survives."""
    monkeypatch.setattr("kbootstrap.probes.cluster.routes._is_reachable", answering(False))
    with ExitStack() as stack:
        found = write_targets(cluster(), routes(stack), hurt)
    assert [(target.name, target.host) for target in found] == [(name, "127.0.0.1") for name in expected]


def test_all_members_are_written_to_if_all_get_a_fault(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("kbootstrap.probes.cluster.routes._is_reachable", answering(True))
    addresses = {str(host.address) for host in cluster().etcd_members}
    with ExitStack() as stack:
        found = write_targets(cluster(), routes(stack), ("cp1", "cp2", "cp3"))
    assert {target.host for target in found} == addresses


def answering(answers: bool) -> Callable[[str, int], bool]:
    return lambda _host, _port: answers


def routes(stack: ExitStack) -> Routes:
    connections = {host.name: FakeConnection(host.name, ports={("127.0.0.1", 2379): 1}) for host in cluster().hosts}
    return Routes(cluster(), connections, "", stack)
