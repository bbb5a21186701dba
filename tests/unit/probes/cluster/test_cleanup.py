"""Deleting the write probes' objects: all of them, a thousand at a time, and nothing else."""

import re

import pytest

from kbootstrap.components.binaries import LOCAL_BIN
from kbootstrap.errors import Unreachable
from kbootstrap.events import Event
from kbootstrap.probes.application import ProbeNamespace
from kbootstrap.probes.cluster.cleanup import delete_probe_objects, prefixes
from kbootstrap.probes.cluster.etcd_writes import etcd_client
from kbootstrap.probes.samples import Track
from kbootstrap.probes.spec import object_name
from tests.support.drills.stage import VIP
from tests.support.fakes import FakeConnection

STAGE = ProbeNamespace("kbootstrap-probe-1a2b3c", 30000)


@pytest.mark.parametrize(("highest", "commands"), [(-1, 0), (0, 1), (999, 1), (1000, 2), (12_345, 13)])
def test_every_object_has_one_of_the_prefixes(highest: int, commands: int) -> None:
    found = list(prefixes([Track("write-new.w1", highest=highest), Track("api-new", highest=9_999)]))
    assert len(found) == commands
    for serial in range(highest + 1):
        assert sum(object_name("write-new.w1", serial).startswith(prefix) for prefix in found) == 1


def test_objects_are_deleted_only_in_the_runs_namespace() -> None:
    host, events = FakeConnection(), list[Event]()
    host.expect(re.compile(".*"), "1000")
    delete_probe_objects(etcd_client(VIP, {"cp1": host}), STAGE, [Track("write-kept", highest=1_700)], events.append)
    start = f"{LOCAL_BIN}/etcdctl --command-timeout=10s del --prefix /registry/configmaps/{STAGE.namespace}/"
    assert host.commands == [f"{start}write-kept-0000", f"{start}write-kept-0001"]
    assert events == []


def test_failed_deletion_is_reported_and_not_fatal() -> None:
    host, events = FakeConnection(), list[Event]()
    host.expect(re.compile(".*"), error=Unreachable("no route to host"))
    delete_probe_objects(etcd_client(VIP, {"cp1": host}), STAGE, [Track("write-kept", highest=3)], events.append)
    assert "left to the namespace controller" in str(events[0])
