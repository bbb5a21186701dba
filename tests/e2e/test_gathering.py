"""Metrics, alerts and logs: events on a host are collected in the cluster and trigger notifications."""

import json
from collections.abc import Iterator
from urllib.parse import quote

import pytest

from kbootstrap.engine.journal import JournalEntry
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.formats import to_value
from kbootstrap.records.history import DRILL_PREFIX
from tests.support.e2e import pager, stores
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

HOOK = "/tmp/webhook"
RECEIVER = f"""#!/bin/bash
while IFS= read -r line; do
  line=${{line%$'\\r'}}
  [ -n "$line" ] || break
  case ${{line,,}} in content-length:*) length=${{line##* }} ;; esac
done
head -c "$length" >>{HOOK}.log
printf 'HTTP/1.1 200 OK\\r\\nContent-Length: 0\\r\\nConnection: close\\r\\n\\r\\n'
"""
MAILS = "/tmp/mails"
POST_OFFICE = f"""#!/bin/bash
printf '220 here\\r\\n'
while IFS= read -r line; do
  case ${{line%$'\\r'}} in
    DATA) printf '354 go on\\r\\n'; sed -u '/^[.]\\r$/q' >>{MAILS}.log; printf '250 kept\\r\\n' ;;
    QUIT) printf '221 bye\\r\\n'; break ;;
    *) printf '250 fine\\r\\n' ;;
  esac
done
"""
RULES = """\
apiVersion: v1
kind: ConfigMap
metadata: {name: own-alerts, namespace: monitoring}
data:
  own.yaml: |
    groups:
      - name: own
        rules:
          - alert: ShopDown
            expr: node_systemd_unit_state{state="failed", name="shop.service"} == 1
"""
UNITS = "vmagent node-exporter kbootstrap-metrics journal-upload"


@pytest.fixture
def gathering(shared: Testbed) -> Iterator[Testbed]:
    """A cluster that collects metrics and logs, and sends alerts to w1."""
    address = shared.spec.hosts["w1"].address
    (shared.directory / "rules.yaml").write_text(RULES)
    monitoring = {
        "interval_seconds": 10,
        "webhook": f"http://{address}:9999/",
        "mail_to": "ops@example.com",
        "mail_from": "cluster@example.com",
        "mail_server": f"{address}:2525",
        "mail_tls": False,
    }
    others = {name: {} for name in ("local-path", "logs", "metrics-server", "traefik")}
    shared.write({"addons": {**others, "monitoring": monitoring}, "manifests": {"rules": "rules.yaml"}})
    for program, port, text in ((HOOK, 9999, RECEIVER), (MAILS, 2525, POST_OFFICE)):
        shared.ssh("w1", f"cat >{program} && chmod +x {program}", stdin=text)
        unit = f"--unit=port-{port}"
        shared.ssh("w1", f"systemd-run --quiet {unit} socat TCP-LISTEN:{port},fork,reuseaddr EXEC:{program}")
    try:
        shared.run("up").expect()
        yield shared
    finally:
        shared.ssh("w1", f"systemctl stop port-9999 port-2525; rm -f {HOOK} {HOOK}.log {MAILS} {MAILS}.log")
        shared.ssh("w2", "systemctl reset-failed shop 2>/dev/null || true")
        shared.write({})
        shared.run("up", "--allow-data-loss").expect()


def test_host_events_reach_logs_and_alerts(gathering: Testbed) -> None:
    testbed = gathering
    testbed.run("status").expect(0, "monitoring: 5 of 5 pods are ready", "logs: 7 of 7 pods are ready")
    testbed.run("verify").expect(0, "tests passed")
    testbed.require_converged()

    testbed.ssh("w2", "logger shop-test-entry; systemd-run --quiet --unit=shop /bin/false")
    failed = JournalEntry("1", "2026-06-01T00:00:00+00:00", "me", f"{DRILL_PREFIX}nginx-stop", "failed")
    testbed.ssh("cp1", f"echo '{json.dumps(to_value(failed))}' >>{HOST_JOURNAL}; systemctl restart kbootstrap-metrics")
    query = quote("shop-test-entry _HOSTNAME:w2 | limit 1")
    entry = f"/select/logsql/query?query={query}"
    wait_until(lambda: bool(stores.ask(testbed, "logs", entry)), seconds=60, what="the entry is found")
    assert json.loads(stores.ask(testbed, "logs", entry))["_msg"] == "shop-test-entry"

    def notified(alert: str, by: str) -> bool:
        return testbed.ssh("w1", f"grep -c {alert} {by}.log || true").strip() not in ("", "0")

    took = wait_until(lambda: notified("ShopDown", HOOK), seconds=120, what="the webhook is called")
    testbed.note(f"alert: {took:.0f} s from a service that fails to the webhook")
    for alert in ("ShopDown", "DrillFailed"):
        wait_until(lambda: notified(alert, MAILS), seconds=180, what=f"an email reports {alert}")  # noqa: B023
    testbed.note("\n".join(what_it_takes(testbed)))


def what_it_takes(testbed: Testbed) -> Iterator[str]:
    """Yield the CPU and memory usage of the add-ons' pods, and the memory usage of the agents on the hosts."""
    pods = '{pod!="", container!=""}'
    cpu = values(testbed, f"sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{pods}[2m]))")
    memory = values(testbed, f"sum by (namespace, pod) (container_memory_working_set_bytes{pods})")
    for pod in sorted(memory):
        yield f"{pod}: {1000 * cpu.get(pod, 0):.0f} m, {memory[pod] / 2**20:.0f} MiB"
    for unit in UNITS.split():
        by_host = testbed.on_all(f"systemctl show --property=MemoryCurrent --value {unit}", testbed.nodes)
        yield f"{unit}: {', '.join(f'{name} {int(output) / 2**20:.0f} MiB' for name, output in by_host.items())}"


def values(testbed: Testbed, query: str) -> dict[str, float]:
    """The results of a query, by pod."""
    found = pager.query(testbed, query)
    return {f"{one['metric']['namespace']}/{one['metric']['pod']}": float(one["value"][1]) for one in found}


def test_removal_leaves_nothing_behind(shared: Testbed) -> None:
    running = shared.on_all(f"systemctl is-active {UNITS} || true", shared.nodes)
    assert {line for output in running.values() for line in output.split()} == {"inactive"}
    namespaces = shared.kubectl("get namespaces --output=name").split()
    assert not {"namespace/monitoring", "namespace/logs"} & set(namespaces)
    assert set(shared.on_all("ls /etc/kbootstrap | grep -cE 'reporter|exporter' || :", shared.nodes).values()) == {"0"}
