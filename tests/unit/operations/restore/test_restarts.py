"""The workloads that a restore restarts, because their status in the restored database is stale."""

import re

import pytest

from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from kbootstrap.model.sections.settings import Settings
from kbootstrap.operations.restore.start import restart_system_workloads
from tests.support.fakes import FakeConnection
from tests.support.preflight_facts import cluster


@pytest.mark.parametrize(
    ("addons", "options", "restarted"),
    [
        ({"local-path": {}}, {}, ["deployment/coredns"]),
        ({"local-path": {}}, {"dns": False}, []),
        ({"local-path": {}, "metrics-server": {}}, {}, ["deployment/coredns", "deployments/metrics-server"]),
        ({"local-path": {}, "metrics-server": {}}, {"dns": False}, ["deployments/metrics-server"]),
        ({"local-path": {}}, {"undone": True}, ["deployment/coredns", "deployments/local-path-provisioner"]),
    ],
)
def test_only_stale_workloads_are_restarted_and_awaited(addons, options, restarted) -> None:
    host = FakeConnection("cp1")
    host.expect(re.compile(".*", re.DOTALL))
    settings = Settings.model_validate({"addons": addons})
    restart_system_workloads(cluster(settings), {"cp1": host}, lambda _event: None, **options)
    commands = "\n".join(ran.command for ran in host.ran).replace(DNS_WORKLOADS, "deployment/coredns")
    assert re.findall(r"rollout restart '?([\w/-]+)", commands) == restarted
    assert re.findall(r"rollout status (\S+)", commands) == restarted
