"""Which workloads count as ready after a restore, in virtual time."""

import time
from unittest.mock import Mock

import pytest

from kbootstrap.backups.objects.api import Key
from kbootstrap.backups.objects.readiness import READY_SECONDS, STABLE_SECONDS, await_workloads, unready_among
from kbootstrap.cli.commands.backup_objects import judge_workloads

WEB, CANARY = (Key("apps", "Deployment", "shop", name) for name in ("web", "web-canary"))


@pytest.fixture(autouse=True)
def elapsed(monkeypatch):
    now = [0.0]
    monkeypatch.setattr(time, "monotonic", lambda: now[0])
    monkeypatch.setattr(time, "sleep", lambda seconds: now.__setitem__(0, now[0] + seconds))


def deployment(name, ready):
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name, "namespace": "shop", "uid": name, "generation": 1},
        "spec": {"replicas": 1, "template": {"metadata": {"labels": {"app": "web"}}}},
        "status": {"observedGeneration": 1, "replicas": 1, "updatedReplicas": 1, "readyReplicas": int(ready)},
    }


def pod(name, ready, restarts):
    owner = {"kind": "ReplicaSet", "name": f"{name}-5d4f", "controller": True}
    metadata = {"name": f"{name}-5d4f-x", "namespace": "shop", "uid": name, "labels": {"pod-template-hash": "5d4f"}}
    container = {"restartCount": restarts, "state": {}, "lastState": {"terminated": {"reason": "Error", "exitCode": 3}}}
    status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(ready)}]}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {**metadata, "ownerReferences": [owner]},
        "spec": {},
        "status": {**status, "containerStatuses": [container]},
    }


def wait(unready=frozenset(), seconds=READY_SECONDS, **lives):
    """Each life gives a Deployment's readiness and its pod's restarts at a time."""

    def list_(resource, *_, **__):
        states = {name.replace("_", "-"): life(time.monotonic()) for name, life in lives.items()}
        return {
            "Deployment": [deployment(name, ready) for name, (ready, _) in states.items()],
            "Pod": [pod(name, *state) for name, state in states.items()],
        }.get(resource.kind, [])

    return await_workloads(Mock(list=list_), None, seconds, unready)


def test_a_healthy_workload_is_watched_once():
    [web] = wait(web=lambda now: (now >= 4, 7))
    assert (web.ready, web.reason, time.monotonic()) == (1, "", 4 + STABLE_SECONDS)


@pytest.mark.parametrize("period", [3, 19, 30])
def test_a_pod_that_keeps_crashing_is_not_ready_although_it_seems_so_at_each_look(period):
    [web] = wait(web=lambda now: (True, int((now + period - 2) // period)))
    assert (web.is_missed, web.reason) == (True, "pod web-5d4f-x: a container has just restarted (Error, exit code 3)")
    assert time.monotonic() < 2 * READY_SECONDS


def test_a_pod_may_crash_until_its_database_is_up():
    [web] = wait(web=lambda now: (True, int(min(now, 30) // 10)))
    assert (web.ready, web.is_missed) == (1, False)


def test_a_pod_that_starts_after_the_deadline_has_not_been_watched():
    [web] = wait(web=lambda now: (now > READY_SECONDS + STABLE_SECONDS - 1, 0))
    assert web.is_missed


def test_what_was_not_ready_in_the_backup_is_neither_awaited_nor_blamed_on_another():
    unready = unready_among([deployment("web", True), deployment("web-canary", False)])
    workloads = wait(unready, web=lambda _: (True, 0), web_canary=lambda now: (False, int(now)))
    assert [(one.key, one.ready, one.was_ready) for one in workloads] == [(WEB, 1, True), (CANARY, 0, False)]
    assert (judge_workloads(workloads, Mock()), time.monotonic()) == (0, STABLE_SECONDS)


def test_without_time_the_state_is_only_read():
    wait(seconds=0, web=lambda _: (False, 0))
    assert time.monotonic() == 0


def test_what_is_unknown_is_no_success():
    for workloads in (None, wait(None, web=lambda _: (False, 0))):
        assert judge_workloads(workloads, screen := Mock()) == 7
        assert "The data is restored, but" in screen.print.call_args[0][0]
        assert "backup" not in screen.print.call_args[0][0]
