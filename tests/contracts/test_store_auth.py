"""The real stores of metrics and logs behind their auth proxies, and the gossip of the Alertmanagers."""

import json
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack
from pathlib import Path
from urllib.error import HTTPError, URLError
from urllib.request import ProxyHandler, Request, build_opener

import pytest

from kbootstrap.components.store_auth import HEADER
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.stores import StoreCredential
from kbootstrap.verify.suites.live.test_stores import REFUSAL
from kbootstrap.waiting import poll_until_empty
from tests.support.contracts.addon_pods import LocalPod, running
from tests.support.rotations import BEFORE, DONE, DROP, SWITCH, TRUST
from tests.support.settings.addons import objects
from tests.support.ssh.server import free_port

pytestmark = pytest.mark.long

OLD, NEW = (StoreCredential.of(pki.kubernetes.key) for pki in (BEFORE, DONE))
SILENCE = {
    "matchers": [{"name": "alertname", "value": "ApiDown", "isRegex": False}],
    "startsAt": "2020-01-01T00:00:00Z",
    "endsAt": "2100-01-01T00:00:00Z",
    "createdBy": "me",
    "comment": "a test",
}
READS = {8428: "/api/v1/query?query=up", 9093: "/api/v2/silences", 9428: "/select/logsql/query?query=*"}
WRITES = {8428: "/api/v1/write", 9093: "/api/v2/silences", 9428: "/insert/native?version=v1"}
PROBES = {8428: "/health", 9093: "/-/ready", 9428: "/health"}


def send(url: str, token: str = "", body: bytes | None = None, header: str = HEADER) -> tuple[int, str]:
    """Return the status and the body of the response; status 0 if there is none."""
    headers = {"Content-Type": "application/json", **({header: f"Bearer {token}"} if token else {})}
    try:
        with build_opener(ProxyHandler({})).open(Request(url, body, headers), timeout=30) as response:
            return response.status, response.read().decode()
    except HTTPError as error:
        with error:
            return error.code, error.read().decode()
    except URLError as error:
        return 0, str(error)


def wait_until_ready(pod: LocalPod, *ports: int) -> None:
    unready = poll_until_empty(lambda: [port for port in ports if send(pod.url(port, PROBES[port]))[0] != 200], 90, 0.2)
    assert unready == [], pod.log


def monitoring(
    pki: Pki, number: int, gossip: int, directory: Path, *containers: str
) -> AbstractContextManager[LocalPod]:
    peers = {"monitoring-0:": "127.0.7.1:", "monitoring-1:": "127.0.7.2:", ":9094": f":{gossip}"}
    containers = ("alertmanager", "auth-9093", *containers)
    address = f"127.0.7.{number + 1}"
    return running(objects("monitoring", pki=pki), "monitoring", containers, address, directory / address, **peers)


@pytest.fixture(scope="module")
def pods(tmp_path_factory: pytest.TempPathFactory) -> Iterator[dict[int, LocalPod]]:
    """The pods by port, in the middle of a rotation."""
    directory = tmp_path_factory.mktemp("pods")
    with (
        monitoring(SWITCH, 0, free_port(), directory, "victoria-metrics", "auth-8428") as metrics,
        running(objects("logs", pki=SWITCH), "logs", ("victoria-logs", "auth-9428"), "127.0.7.3", directory) as logs,
    ):
        wait_until_ready(metrics, 8428, 9093)
        wait_until_ready(logs, 9428)
        yield {8428: metrics, 9093: metrics, 9428: logs}


@pytest.mark.parametrize("port", READS)
def test_without_a_token_only_the_probe_is_served(pods: dict[int, LocalPod], port: int) -> None:
    others = ("/", "/metrics", "/flags", "/debug/pprof/heap", "/-/reload", f"{PROBES[port]}/../../metrics")
    responses = {send(pods[port].url(port, path)) for path in (READS[port], *others)}
    assert {(status, body.strip()) for status, body in responses} == {(401, REFUSAL)}


@pytest.mark.parametrize("token", ["", "0" * 64])
@pytest.mark.parametrize("port", WRITES)
def test_a_refused_sender_keeps_its_data(pods: dict[int, LocalPod], port: int, token: str) -> None:
    """After 400, vmagent and vlagent would drop it."""
    assert send(pods[port].url(port, WRITES[port]), token, b"data")[0] == 401


@pytest.mark.parametrize("header", ["Authorization", HEADER])
@pytest.mark.parametrize("port", READS)
def test_both_tokens_of_a_rotation_read(pods: dict[int, LocalPod], port: int, header: str) -> None:
    assert [send(pods[port].url(port, READS[port]), one.token, header=header)[0] for one in (OLD, NEW)] == [200, 200]


def test_a_sender_only_adds_data(pods: dict[int, LocalPod]) -> None:
    def statuses(paths: dict[int, str], body: bytes | None) -> list[int]:
        return [send(pods[port].url(port, path), OLD.sender_token, body)[0] for port, path in paths.items()]

    assert statuses(READS, None) == [400, 401, 400]
    assert statuses(WRITES, b"\0")[:2] == [204, 401]  # an empty message, compressed with Snappy
    assert send(pods[9428].url(9428, WRITES[9428]), NEW.sender_token, b"")[0] == 200
    secrets = (secret for one in (OLD, NEW) for secret in (one.token, one.sender_token))
    assert [secret for secret in secrets if secret in pods[8428].log + pods[9428].log] == []


@pytest.mark.parametrize(
    ("first", "second", "is_shared"),
    [(BEFORE, TRUST, True), (TRUST, SWITCH, True), (SWITCH, DROP, True), (BEFORE, DROP, False)],
)
def test_only_peers_share_silences(first: Pki, second: Pki, tmp_path: Path, *, is_shared: bool) -> None:
    """The pods of two successive stages run side by side during a rollout."""
    gossip, tokens = free_port(), [StoreCredential.of(pki.kubernetes.key).token for pki in (first, second)]
    with ExitStack() as stack:
        one = stack.enter_context(monitoring(first, 0, gossip, tmp_path))
        wait_until_ready(one, 9093)
        assert send(one.url(9093, WRITES[9093]), tokens[0], json.dumps(SILENCE).encode())[0] == 200
        other = stack.enter_context(monitoring(second, 1, gossip, tmp_path))
        wait_until_ready(other, 9093)  # by then it has tried to join, which copies the silences
        status, silences = send(other.url(9093, READS[9093]), tokens[1])
        assert (status, len(json.loads(silences))) == (200, int(is_shared)), other.log
        assert (send(other.url(9093, READS[9093]), OLD.token)[0] == 200) == (second is not DROP)
