"""`kbootstrap open` reaches the pages of a real cluster, also while the API is down and a worker is off."""

import json
import select
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from urllib.parse import urljoin
from urllib.request import ProxyHandler, build_opener

import pytest

from tests.support.e2e.labs import Shared
from tests.support.e2e.testbed import Testbed

OPEN_SECONDS = 120
PAGES = ("dashboards", "alerts", "own-alerts", "logs")
"""Not `silences`: an Alertmanager that is built from its Go module has no web UI."""


@contextmanager
def opened(testbed: Testbed, *arguments: str) -> Iterator[dict[str, str]]:
    """Runs `open` and yields its `url`, `node` and `token`; Ctrl-C must then end it with exit code 0."""
    with testbed.start("open", *arguments, "--json") as process:
        assert process.stdout
        try:
            assert select.select([process.stdout], [], [], OPEN_SECONDS)[0], "`open` prints nothing"
            page = json.loads(process.stdout.readline())
            assert "url" in page, page
            yield page
            process.send_signal(signal.SIGINT)
            assert process.wait(30) == 0
        finally:
            process.kill()


def fetch(url: str) -> str:
    with build_opener(ProxyHandler({})).open(url, timeout=60) as response:
        return response.read().decode()


@pytest.fixture(scope="module")
def testbed(shared_cluster: Shared) -> Iterator[Testbed]:
    shared_cluster.make()
    shared = shared_cluster.testbed
    shared.write({"addons": {"local-path": {}, "monitoring": {}, "logs": {}}})
    try:
        shared.run("up").expect()
        yield shared
    finally:
        shared.write({})
        shared.run("up", "--allow-data-loss").expect()


@pytest.mark.parametrize("name", PAGES)
def test_a_page_opens(testbed: Testbed, name: str) -> None:
    with opened(testbed, name) as page:
        assert "<html" in fetch(page["url"]).lower()


def test_only_its_user_gets_the_data_and_no_other_site(testbed: Testbed) -> None:
    with opened(testbed, "dashboards") as page:
        url = urljoin(page["url"], "/api/v1/labels")

        def status(*options: str, user: int | None = None) -> str:
            curl = ["curl", "--silent", "--noproxy", "*", "--output", "/dev/null", "--write-out", "%{http_code}"]
            return subprocess.check_output([*curl, *options, url], user=user, text=True, timeout=60)

        refused = (status(user=65534), status("-H", "Host: site.example"), status("-H", "Origin: https://site.example"))
        assert (status(), set(refused)) == ("200", {"403"})


def test_pages_open_without_the_key_of_the_ca(testbed: Testbed) -> None:
    """As without any control-plane host, the token comes from a node that runs one of the pods."""
    key = "/etc/kubernetes/pki/ca.key"
    testbed.on_all(f"mv {key} {key}.away", testbed.control_planes)
    try:
        with opened(testbed, "logs") as page:
            assert "<html" in fetch(page["url"]).lower()
    finally:
        testbed.on_all(f"mv {key}.away {key}", testbed.control_planes)


def test_pages_open_without_the_api_and_with_a_dead_pod(testbed: Testbed) -> None:
    """Without the API, the Services keep the pods of the dead host."""
    nodes = testbed.kubectl(
        "-n monitoring get pods -l app.kubernetes.io/name=monitoring -o jsonpath={..nodeName}"
    ).split()
    victim = next(node for node in nodes if node not in testbed.control_planes)
    testbed.on_all("systemctl stop kube-apiserver", testbed.control_planes)
    try:
        with testbed.without_power(victim):
            for name in PAGES:
                with opened(testbed, name) as page:
                    assert all("<html" in fetch(page["url"]).lower() for _ in range(5))
    finally:
        testbed.on_all("systemctl start kube-apiserver", testbed.control_planes)
        testbed.run("up").expect()
