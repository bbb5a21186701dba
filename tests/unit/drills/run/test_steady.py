"""The steady state includes the pod network: after a reboot, a node is Ready before Cilium's agent is."""

import re
from dataclasses import replace

import pytest

from kbootstrap.drills.run import steady
from kbootstrap.model.sections.settings import Settings
from tests.fakes import FakeConnection
from tests.golden.contexts import TOPOLOGIES


@pytest.mark.parametrize(("cni", "problems"), [("cilium", ("Cilium's agent on w1: refused",)), ("flannel", ())])
def test_an_agent_that_is_still_starting_is_not_steady(cni, problems):
    cluster = replace(TOPOLOGIES["vip"], settings=Settings.model_validate({"network": {"cni": cni}}))
    connections = {host.name: FakeConnection(host.name) for host in cluster.hosts}
    connections["w1"].expect(re.compile(".*:9879/healthz.*", re.DOTALL), "refused", exit_code=7)
    for connection in connections.values():
        connection.expect(re.compile(".*", re.DOTALL))
    assert steady._run_cluster_checks(cluster, connections, 1) == problems
