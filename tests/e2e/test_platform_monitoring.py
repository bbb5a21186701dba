"""Monitoring beside the other add-ons: logs, volumes, ingresses, a full disk and a proxy."""

import json
import re
import time

import pytest

from tests.support.e2e import pager, platform, stores
from tests.support.e2e.labs import TestbedFactory
from tests.support.e2e.pager import configured, wait_for
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(*platform.hosts())
    platform.install(made)
    return made


def test_a_stalled_journal_upload_is_repeated(testbed: Testbed) -> None:
    """The agents accept connections and do not respond, for longer than an upload may take."""
    testbed.on_all("kill -STOP $(pidof vlagent-prod)", testbed.nodes)
    try:
        testbed.ssh("w1", "logger during-the-stall")
        wait_until(
            lambda: "curl: (" in testbed.ssh("w1", "journalctl -u journal-upload --since=-10s"),
            seconds=100,
            what="the upload ends",
        )
    finally:
        testbed.on_all("kill -CONT $(pidof vlagent-prod)", testbed.nodes)
    query = "/select/logsql/query?query=_msg:=%22during-the-stall%22"
    wait_until(lambda: bool(stores.ask(testbed, "logs", query)), seconds=90, what="the entry arrives")


def test_verify_detects_an_open_store(testbed: Testbed) -> None:
    """The server takes the place of its auth proxy."""
    container = "/spec/template/spec/containers"
    patch = [
        {"op": "remove", "path": f"{container}/1"},
        {"op": "replace", "path": f"{container}/0/args/0", "value": "--httpListenAddr=:9428"},
    ]
    testbed.kubectl(f"-n logs patch statefulset logs --type=json --patch='{json.dumps(patch)}'")
    testbed.ssh("cp1", "kubectl -n logs rollout status statefulset logs --timeout=150s", timeout=180)
    testbed.run("verify").expect(7, *stores.FOUND_OPEN, "logs/logs-0, port 9428")
    testbed.run("up").expect()
    testbed.require_converged()


def test_volumes_and_ingresses_have_metrics(testbed: Testbed) -> None:
    ask = f"curl --silent --output /dev/null --header 'Host: shop.example.com' http://{testbed.spec.hosts['w1'].address}:30008/"
    testbed.ssh("cp1", ask)
    for expression in (
        "kubelet_volume_stats_available_bytes",
        'traefik_router_requests_total{ingress=~"shop-web-.*"}',
    ):
        wait_until(lambda: bool(pager.query(testbed, expression)), seconds=120, what=expression)  # noqa: B023


def test_settings_for_free_space_and_a_proxy(testbed: Testbed) -> None:
    """No disk has that much space. The pager's name does not resolve, and the pager itself is the proxy."""
    routes = pager.ALERTMANAGER.replace("url_file: /secrets/pager", "url: 'http://pager.example.com/pager'")
    (testbed.directory / "proxied.yml").write_text(
        f"global: {{http_config: {{proxy_from_environment: true}}}}\n{routes}"
    )
    full = {"min_free_gb": 100_000}
    settings = {
        "proxy": {"http": f"http://{testbed.spec.hosts['w1'].address}:9999"},
        "addons": {"monitoring": {**full, "alertmanager": "proxied.yml"}, "logs": full},
    }
    with configured(testbed, settings):
        testbed.run("up").expect()
        wait_for(testbed, time.time(), 480, alertname="MetricsNotStored")
        metrics = stores.ask(testbed, "logs", "/metrics")
        assert re.search(r"^vl_storage_is_read_only\S* 1$", metrics, re.MULTILINE)
