"""A cluster of the latest release gets closed stores and enforced policies. Each test continues from the one before."""

import json
import time
from ipaddress import IPv4Network
from itertools import pairwise
from urllib.parse import quote

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e import applications, pager, stores
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.probe import probing
from tests.support.e2e.releases import LATEST, RELEASE_HOSTS, current_artifacts, with_release
from tests.support.e2e.testbed import CHANGES, Outcome, Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.223.0/24")
INTERVAL = 30
"""The default scrape interval, in seconds."""
PODS = ("monitoring-0", "monitoring-1")
SILENCES = "/api/v2/silences"
DENY = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: deny}, spec: {podSelector: {}}}"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    spec = standard(name=f"{PREFIX}stores", subnet=SUBNET, control_planes=1, options=RELEASE_HOSTS)
    addons = {"local-path": {}, "monitoring": {}, "logs": {}}
    made = testbeds(spec, {"artifacts": current_artifacts(), "addons": addons})
    with_release(made, LATEST).run("up").expect(0, "is ready")
    applications.deploy(made)
    wait_for_samples(made, time.time())
    return made


def wait_for_samples(testbed: Testbed, after: float) -> None:
    recent = f'count(timestamp(up{{job=~"node|kube-state-metrics"}}) > {after} and up == 1)'
    count = [str(len(testbed.nodes) + 1)]
    wait_until(
        lambda: [one["value"][1] for one in pager.query(testbed, recent)] == count, seconds=180, what="metrics arrive"
    )


def longest_pauses(testbed: Testbed, pod: str, since: float) -> dict[str, float]:
    """The longest time without a successful scrape in a pod's copy of the metrics, by job and instance."""
    jobs = quote('up{job=~"node|etcd|kubelet|kube-state-metrics"}')
    lines = stores.ask(testbed, "monitoring", f"/api/v1/export?match[]={jobs}&start={since - INTERVAL:.0f}", pod=pod)
    pauses = {}
    for series in map(json.loads, lines.splitlines()):
        times = [at / 1000 for at, value in zip(series["timestamps"], series["values"], strict=True) if value == 1]
        pauses["{job} {instance}".format(**series["metric"])] = max(b - a for a, b in pairwise((*times, time.time())))
    return pauses


def require_no_gap(testbed: Testbed, since: float) -> None:
    """A restart may cost one sample, and the newest may not be stored yet."""
    wait_for_samples(testbed, time.time())
    pauses = {pod: longest_pauses(testbed, pod, since) for pod in PODS}
    testbed.note(f"longest pauses: {[{name: round(pause) for name, pause in one.items()} for one in pauses.values()]}")
    assert all(len(of_pod) == 2 * len(testbed.nodes) + 2 for of_pod in pauses.values())
    assert {name for of_pod in pauses.values() for name, pause in of_pod.items() if pause > 2.5 * INTERVAL} == set()


def add_silence(testbed: Testbed, comment: str) -> None:
    """Add a silence at the first pod, and wait until the second has it."""
    matchers = [{"name": "alertname", "value": comment, "isRegex": False}]
    times = {"startsAt": "2020-01-01T00:00:00Z", "endsAt": "2100-01-01T00:00:00Z"}
    body = json.dumps({"matchers": matchers, "createdBy": "me", "comment": comment, **times})
    stores.ask(testbed, "monitoring", SILENCES, pod=PODS[0], port=9093, curl=f"--fail --json '{body}'")
    wait_until(lambda: comment in silences(testbed), seconds=90, what="the other Alertmanager has the silence")


def silences(testbed: Testbed) -> set[str]:
    return {one["comment"] for one in json.loads(stores.ask(testbed, "monitoring", SILENCES, pod=PODS[1], port=9093))}


def add_entry(testbed: Testbed, message: str) -> None:
    testbed.ssh("w2", f"logger {message}")
    wait_until(lambda: bool(entries(testbed, message)), seconds=90, what="the entry arrives")


def entries(testbed: Testbed, message: str) -> list[str]:
    return stores.ask(testbed, "logs", f"/select/logsql/query?query={quote(f'_msg:={message}')}").splitlines()


def up_unnoticed(testbed: Testbed) -> Outcome:
    """Run `up`, during which no request to the application may fail, and the metrics may have no gap."""
    since = time.time()
    with probing(applications.everywhere(testbed)) as probe:
        outcome = testbed.run("up", "--verbose", "--debug")
    testbed.note(probe.summary(0))
    assert (bool(probe.requests), probe.failures()) == (True, []), outcome.out
    require_no_gap(testbed, since)
    return outcome


def test_takeover_with_a_policy_that_never_applied(testbed: Testbed) -> None:
    testbed.ssh("cp1", "kubectl apply --filename=-", stdin=DENY)
    add_silence(testbed, "before")
    add_entry(testbed, "before")
    testbed.run("status").expect(0, "store-open", "policies-not-enforced")
    testbed.run("verify").expect(7, *stores.FOUND_OPEN, "monitoring-0, port 8428")

    printed = up_unnoticed(testbed).expect(CHANGES, "default/deny", "addons.network-policies").text
    add_silence(testbed, "after")
    add_entry(testbed, "after")
    assert (silences(testbed), len(entries(testbed, "before"))) == ({"before", "after"}, 1)
    assert "store-open" not in testbed.run("status").expect().text
    assert not testbed.ssh("w1", "pgrep kube-router", check=False)

    secrets = [stores.token(testbed, "logs"), *testbed.ssh("w1", "cut -d= -f2 /etc/kbootstrap/reporter.env").split()]
    shown = testbed.on_all("cat /proc/[0-9]*/cmdline /var/log/pods/*/*/*.log 2>/dev/null | tr '\\0' ' '; journalctl")
    assert [secret for secret in secrets if secret in "".join((printed, *shown.values()))] == []


def test_without_that_policy_the_next_up_enforces_them(testbed: Testbed) -> None:
    testbed.kubectl("delete networkpolicy deny")
    up_unnoticed(testbed).expect(0, "is ready")
    testbed.run("verify").expect(0, "tests passed")
    testbed.require_converged()

    testbed.ssh("cp1", "kubectl apply --filename=-", stdin=DENY)
    address = testbed.kubectl("get pods --selector=app=web --output=jsonpath={.items[0].status.podIP}")
    request = f"curl --silent --max-time 3 http://{address}:8080/health"
    wait_until(lambda: not testbed.ssh("cp1", request, check=False), seconds=30, what="the policy cuts it off")
    testbed.kubectl("delete networkpolicy deny")


def test_a_rotation_replaces_the_credential(testbed: Testbed) -> None:
    old, since = stores.token(testbed, "logs"), time.time()

    def status(token: str) -> str:
        return stores.ask(testbed, "logs", "/metrics", bearer=token, curl="--output /dev/null --write-out %{http_code}")

    testbed.run("rotate", "all", "--pause", "--yes", "--no-backup").expect(0, "Secret logs/credential")
    new = stores.token(testbed, "logs")
    assert (old != new, status(old), status(new)) == (True, "200", "200")
    testbed.run("resume", "--yes").expect()
    assert (status(old), status(new)) == ("401", "200")
    add_entry(testbed, "rotated")
    add_silence(testbed, "rotated")
    wait_for_samples(testbed, time.time())
    testbed.note(f"longest pauses: {[max(longest_pauses(testbed, pod, since).values()) for pod in PODS]}")
    testbed.require_converged()
