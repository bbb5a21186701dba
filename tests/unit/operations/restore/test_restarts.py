"""The workloads that a restore restarts, because their status in the restored database is stale."""

import re

import pytest

from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.model.sections.settings import Settings
from kbootstrap.operations.restore import start
from kbootstrap.operations.restore.start import restart_system_workloads
from tests.support.fakes import FakeConnection
from tests.support.preflight_facts import cluster


@pytest.mark.parametrize(
    ("addons", "options", "restarted"),
    [
        ({"local-path": {}}, {}, ["deployments/coredns"]),
        ({"local-path": {}}, {"dns": False}, []),
        ({"local-path": {}, "metrics-server": {}}, {}, ["deployments/coredns", "deployments/metrics-server"]),
        ({"local-path": {}, "metrics-server": {}}, {"dns": False}, ["deployments/metrics-server"]),
        ({"local-path": {}}, {"undone": True}, ["deployments/coredns", "deployments/local-path-provisioner"]),
    ],
)
def test_only_stale_workloads_are_restarted_and_awaited(addons, options, restarted, monkeypatch) -> None:
    host, awaited = FakeConnection("cp1"), []
    monkeypatch.setattr(start, "wait_for_check", lambda check, *_: awaited.extend(check.test.facts))
    host.expect(re.compile(".*", re.DOTALL))
    settings = Settings.model_validate({"addons": addons})
    restart_system_workloads(cluster(settings), {"cp1": host}, lambda _event: None, **options)
    commands = "\n".join(ran.command for ran in host.ran).replace(DNS_WORKLOADS, "deployments/coredns")
    assert re.findall(r"rollout restart '?([\w/-]+)", commands) == restarted
    paths = "\n".join(fact.request.path for fact in awaited)
    assert re.findall(r"/namespaces/[\w-]+/(\S+)", paths) == restarted
