"""The add-on `monitoring` with routes to a pager: a web server on w1 that records what it gets."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from tests.support.e2e import stores
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

TOKEN = "t0ken-of-the-pager"
"""Part of the pager's URL, which is a secret."""
PAGES = "/var/tmp/pages"
PAGER = f"""#!/bin/bash
read -r _ path _
while IFS= read -r line; do
  line=${{line%$'\\r'}}
  [ -n "$line" ] || break
  case ${{line,,}} in content-length:*) length=${{line##* }} ;; esac
done
echo "$(date +%s.%N) $path $(head -c "$length")" >>{PAGES}
printf 'HTTP/1.1 200 OK\\r\\nContent-Length: 2\\r\\nConnection: close\\r\\n\\r\\nok'
"""
PAGER_UNIT = """\
[Service]
ExecStart=socat TCP-LISTEN:9999,fork,reuseaddr EXEC:/var/tmp/pager
[Install]
WantedBy=multi-user.target
"""
ALERTMANAGER = """\
route:
  receiver: chat
  group_by: [alertname, namespace]
  group_wait: 5s
  group_interval: 15s
  routes:
    - {matchers: [alertname=Watchdog], receiver: watchdog, repeat_interval: 30s}
    - {matchers: [severity=critical], receiver: pager}
    - {matchers: [alertname=~"BackupFailed|OwnRulesInvalid"], receiver: pager}
receivers:
  - {name: chat, slack_configs: [{api_url_file: /secrets/chat, text: "{{ .CommonAnnotations.summary }}"}]}
  - {name: pager, webhook_configs: [{url_file: /secrets/pager}]}
  - {name: watchdog, webhook_configs: [{url_file: /secrets/watchdog}]}
"""
RECEIVERS = ("pager", "chat", "watchdog")
MONITORING = {"alertmanager": "alertmanager.yml", "secrets": {name: {"file": f"{name}.url"} for name in RECEIVERS}}
"""The add-on's settings. They need `write_files`."""


@dataclass(frozen=True, slots=True)
class Page:
    """A request that the pager got."""

    at: float
    receiver: str
    body: dict[str, Any]


def url(testbed: Testbed, receiver: str) -> str:
    return f"http://{testbed.spec.hosts['w1'].address}:9999/{TOKEN}/{receiver}"


def write_files(testbed: Testbed) -> None:
    (testbed.directory / "alertmanager.yml").write_text(ALERTMANAGER)
    for receiver in RECEIVERS:
        (testbed.directory / f"{receiver}.url").touch(0o600)
        (testbed.directory / f"{receiver}.url").write_text(f"\ufeff{url(testbed, receiver)}\r\n")


def start(testbed: Testbed) -> None:
    """Start the pager, on a host that `up` has given socat."""
    testbed.ssh("w1", "cat >/var/tmp/pager && chmod +x /var/tmp/pager", stdin=PAGER)
    testbed.ssh("w1", "cat >/etc/systemd/system/pager.service", stdin=PAGER_UNIT)
    testbed.ssh("w1", f"touch {PAGES}; systemctl enable --now --quiet pager")


def pages(testbed: Testbed) -> list[Page]:
    rows = (line.split(" ", 2) for line in testbed.ssh("w1", f"cat {PAGES}").splitlines())
    return [Page(float(at), path.rpartition("/")[2], json.loads(body)) for at, path, body in rows]


def query(testbed: Testbed, expression: str) -> list[dict[str, Any]]:
    """Query the metrics as an administrator."""
    return json.loads(stores.ask(testbed, "monitoring", f"/api/v1/query?query={quote(expression)}"))["data"]["result"]


def alerts(testbed: Testbed, since: float, status: str = "firing") -> list[tuple[float, dict]]:
    """The alerts in the pager's notifications after a time, each with the seconds since then."""
    paged = (page for page in pages(testbed) if page.receiver == "pager" and page.at > since)
    return [(page.at - since, one) for page in paged for one in page.body["alerts"] if one["status"] == status]


def wait_for(testbed: Testbed, since: float, seconds: float, **labels: str) -> float:
    """Return the seconds from `since` until the pager received an alert with these labels."""

    def times() -> list[float]:
        return [at for at, one in alerts(testbed, since) if labels.items() <= one["labels"].items()]

    wait_until(lambda: bool(times()), seconds=seconds + 30, what=f"the pager gets {labels}")
    testbed.note(f"{' '.join(labels.values())}: {min(times()):.0f} s from the fault to the webhook")
    assert min(times()) <= seconds
    return min(times())


@contextmanager
def configured(testbed: Testbed, settings: dict) -> Iterator[None]:
    """Add settings to the inventory, and restore it and the cluster afterwards."""
    testbed.write(settings)
    try:
        yield
    finally:
        testbed.write({})
        testbed.run("up").expect(0, "is ready")
