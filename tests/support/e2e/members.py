"""Lose hosts of a lab cluster, and observe its etcd members."""

import json
import secrets
import time

from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

GONE_SECONDS = 5
"""Time after a power loss by which every proxy has detected it and the VIP has moved."""


def voters(testbed: Testbed, host: str) -> list[str]:
    """Return the members that etcd lists; all must be started, voting members."""
    rows = [line.split(", ") for line in testbed.ssh(host, "etcdctl member list").splitlines()]
    assert {(state, learner) for _, state, _, _, _, learner in rows} == {("started", "false")}, rows
    return sorted(name for _, _, name, *_ in rows)


def lose(testbed: Testbed, host: str) -> None:
    """Power off a host permanently and replace it with a bare machine."""
    testbed.lab.power_off(host)
    time.sleep(GONE_SECONDS)
    testbed.lab.reinstall(host)
    testbed.lab.wait_ssh([host])


def write(testbed: Testbed, host: str) -> str:
    """Create an object that no backup has yet, and return its name for kubectl."""
    name = f"configmap/recover-{secrets.token_hex(4)}"
    testbed.kubectl(f"create {name.replace('/', ' ')}", host=host)
    return name


def cluster_id(testbed: Testbed, host: str) -> int:
    return json.loads(testbed.ssh(host, "etcdctl endpoint status --write-out=json"))[0]["Status"]["header"][
        "cluster_id"
    ]


def wait_for_no_quorum(testbed: Testbed, host: str) -> None:
    status = "etcdctl endpoint status --write-out=json"
    wait_until(lambda: "no leader" in testbed.ssh(host, status, check=False), seconds=30, what="etcd has no leader")
