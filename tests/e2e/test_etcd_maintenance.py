"""`kbootstrap etcd` and scheduled defragmentation, on a cluster with continuous backups."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from typing import Any

import pytest

from kbootstrap.components.etcd.backup import RECORDER_STATE
from kbootstrap.components.etcd.defrag import JOB, SERVICE, TIMER
from tests.support.e2e import damage
from tests.support.e2e.measured import under_probes
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

MIB = 2**20
PUT = "head -c 1000000 /dev/zero | etcdctl --command-timeout=60s put /filler"
GAP = f"cat {RECORDER_STATE}/gap 2>/dev/null || :"


@pytest.fixture(scope="module")
def testbed(repairs_journey: Testbed) -> Testbed:
    return repairs_journey


@contextmanager
def with_settings(testbed: Testbed, etcd: dict[str, Any]) -> Iterator[None]:
    original = testbed.inventory.read_text()
    testbed.change({"etcd": etcd})
    try:
        testbed.run("up").expect()
        yield
    finally:
        testbed.inventory.write_text(original)
        testbed.run("up").expect()


def members(testbed: Testbed) -> dict[str, dict[str, int]]:
    return json.loads(testbed.run("etcd", "status", "--json").out)["members"]


def fragment(testbed: Testbed) -> None:
    """Leave 20 MB of unused space in the databases, without a gap in the continuous backups."""
    gaps = testbed.on_all(GAP, testbed.control_planes)
    testbed.ssh("cp1", f"for n in $(seq 20); do {PUT}; done; etcdctl del /filler")
    testbed.note(testbed.run("etcd", "compact").expect().timing)
    assert testbed.on_all(GAP, testbed.control_planes) == gaps


@contextmanager
def defragmented_in_turn(testbed: Testbed) -> Iterator[None]:
    """Assert that the block shrinks all databases, stops one apiserver at a time, the leader's last, unnoticed."""
    before, began = members(testbed), int(testbed.ssh("cp1", "date +%s"))
    with under_probes(testbed):
        yield
    after = members(testbed)
    testbed.note(f"database sizes: {[(before[host]['db_bytes'], after[host]['db_bytes']) for host in before]}")
    assert all(after[host]["db_bytes"] < before[host]["db_bytes"] - 15 * MIB for host in before)
    times = 'for p in Exit Enter; do date +%s -d "$(systemctl show -P Active${p}Timestamp kube-apiserver)"; done'
    stops = sorted(
        (*map(int, text.split()), host) for host, text in testbed.on_all(times, testbed.control_planes).items()
    )
    assert stops[0][0] >= began
    assert all(first[1] < second[0] for first, second in pairwise(stops))
    last = stops[-1][-1]
    assert before[last]["member"] == before[last]["leader"] != after[last]["leader"]


def kill_during_defrag(testbed: Testbed) -> None:
    """Kill `etcd defrag` while it stops an apiserver, and wait until the host has finished by itself."""

    def states(unit: str) -> set[str]:
        return {*testbed.on_all(f"systemctl is-active {unit} || :", testbed.control_planes).values()}

    with testbed.start("etcd", "defrag") as process:
        try:
            wait_until(lambda: states("kube-apiserver") != {"active"}, seconds=60, what="an apiserver stops")
        finally:
            process.kill()
    wait_until(lambda: states("etcd-defrag-manual") == {"inactive"}, seconds=90, what="the defragmentation ends")
    wait_until(lambda: states("kube-apiserver") == {"active"}, seconds=30, what="the apiserver runs again")


@pytest.mark.variant("defrag")
def test_defrag_fails_no_request(testbed: Testbed) -> None:
    fragment(testbed)
    testbed.note(testbed.run("etcd", "status").expect(0, "leader", "healthy").out)
    testbed.note(testbed.run("etcd", "defrag", "--dry-run").expect(2, "stops kube-apiserver.service").out)
    with defragmented_in_turn(testbed):
        testbed.note(testbed.run("etcd", "defrag").expect(0, "defragmented its etcd database from").text)
    testbed.run("history").expect(0, "etcd defrag", "etcd compact")


@pytest.mark.variant("defrag")
def test_the_timer_defragments_in_turn_and_refuses_with_a_dead_member(testbed: Testbed) -> None:
    start, log = f"systemctl start {SERVICE}", f"journalctl -u {SERVICE} -n 20 -o cat"
    with with_settings(testbed, {"defrag": {"schedule": "*-01-01 03:30", "min_unused_bytes": "10Mi"}}):
        assert testbed.ssh("cp2", f"systemctl is-active {TIMER}") == "active"
        fragment(testbed)
        testbed.ssh("cp3", "systemctl stop etcd")
        try:
            testbed.note(testbed.run("etcd", "defrag").expect(5, "cp3: its etcd member does not respond").text)
            testbed.note(testbed.run("etcd", "status").expect(7, "no response").out)
            assert "not all etcd members are healthy" in testbed.ssh("cp1", f"! {start} && {log}", timeout=120)
        finally:
            testbed.ssh("cp3", "systemctl start etcd")
        testbed.run("status").expect(7, "cp1: the scheduled defragmentation of its etcd member failed")
        testbed.ssh("cp1", "until kubectl --server=https://cp3:6443 get --raw=/readyz; do sleep 1; done")
        testbed.ssh(
            "cp2", f"""sed -i 's/"to_stop": ./&"etcd.service",/' {JOB.config}"""
        )  # offline, as on a dedicated host
        with defragmented_in_turn(testbed):
            testbed.note(str(testbed.on_all(f"{start}; {log}", testbed.control_planes, timeout=300)))
        testbed.run("etcd", "status").expect(0)
        assert "not defragmenting: only" in testbed.ssh("cp2", f"{start} && {log}")
        kill_during_defrag(testbed)
        assert "has not finished" in testbed.ssh("cp2", f"{start} && {log}")
        testbed.run("status").expect(7, "operation-unfinished")
        testbed.run("resume").expect(0, "defragmented its etcd database from")
    assert testbed.ssh("cp1", "systemctl list-units --all --no-legend 'etcd-defrag*'") == ""


@pytest.mark.variant("defrag")
def test_the_advice_of_status_repairs_nospace(testbed: Testbed) -> None:
    with with_settings(testbed, {"quota_bytes": 64 * MIB}):
        testbed.ssh("cp1", f"for n in $(seq 100); do {PUT} || break; done", timeout=300)
        assert "space exceeded" in testbed.ssh("cp1", "! kubectl create configmap refused 2>&1")
        testbed.note(testbed.run("etcd", "status").expect(7, "alarm:NOSPACE").out)
        testbed.ssh("cp2", "systemctl stop kube-apiserver")
        assert damage.follow_advice(testbed)[0] == "kbootstrap etcd defrag --compact"
        testbed.ssh(
            "cp1", "etcdctl del /filler && kubectl create configmap accepted && kubectl delete configmap accepted"
        )
