"""Monitoring beside the other add-ons: logs, volumes, ingresses, a full disk and a proxy."""

import re
import time

import pytest

from tests.support.e2e import pager, platform
from tests.support.e2e.labs import TestbedFactory
from tests.support.e2e.pager import configured, wait_for
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(*platform.hosts())
    platform.install(made)
    return made


def test_a_stalled_journal_upload_is_restarted(testbed: Testbed) -> None:
    def processes() -> dict[str, str]:
        return testbed.on_all("systemctl show --property=MainPID --value journal-upload", ["w1", "w2"])

    wait_until(lambda: "0" not in processes().values(), seconds=60, what="the uploads run")
    before = processes()
    testbed.ssh("w1", f"kill -STOP {before['w1']}")
    wait_until(lambda: processes()["w1"] not in ("0", before["w1"]), seconds=100, what="it is restarted")
    assert processes()["w2"] == before["w2"]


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
        metrics = testbed.kubectl("get --raw /api/v1/namespaces/logs/services/logs:9428/proxy/metrics")
        assert re.search(r"^vl_storage_is_read_only\S* 1$", metrics, re.MULTILINE)
