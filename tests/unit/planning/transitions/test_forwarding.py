"""The warning about a change of the load balancers' forwarding method."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from kbootstrap.components.endpoint.lvs import virtual_server
from kbootstrap.facts.fact import Facts
from kbootstrap.planning.transitions.forwarding import forwarding_facts, warn_of_new_forwarding
from tests.support.golden.contexts import TOPOLOGIES


@pytest.mark.parametrize(
    ("former", "wanted", "change"),
    [
        ("lvs-dr", "lvs-nat", "from LVS with `method: dr` to LVS with `method: nat`"),
        ("lvs-nat", "load-balancers", "from LVS with `method: nat` to Nginx"),
        ("load-balancers", "lvs-tunnel", "from Nginx to LVS with `method: tunnel`"),
        ("lvs-dr", "lvs-dr", ""),
        ("load-balancers", "load-balancers", ""),
        (None, "lvs-dr", ""),
    ],
)
def test_only_another_method_is_a_warning(former, wanted, change):
    cluster, before, notes = TOPOLOGIES[wanted], TOPOLOGIES.get(former), []
    table, proxy = forwarding_facts(cluster, cluster.host("lb1"))
    servers = [replace(virtual_server(before, before.lvs), scheduler="sh")] if before and before.lvs else []
    state = SimpleNamespace(active="active" if before and not before.lvs else "inactive")
    warn_of_new_forwarding(cluster, {"lb1": Facts({table: servers, proxy: state}), "cp1": Facts()}, notes.append)
    assert [change in note.text for note in notes] == [True] * bool(change)
