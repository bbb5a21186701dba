"""A plan says so if the API of an existing cluster did not list its objects."""

import pytest

from kbootstrap.components.cluster.inventory_objects import LastAppliedRecords
from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.cluster.registrations import SavedNodes
from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.objects import Ingresses
from kbootstrap.facts.kubernetes.releases import RELEASES, ApiVersions
from kbootstrap.facts.kubernetes.service_cidrs import NodePorts
from kbootstrap.health.status.foreign import NetworkDaemonSets
from kbootstrap.operations.runner.converge import warn_of_failed_lists
from tests.support.guards.workload import CUT_OFF, parsed
from tests.support.responses import NO_RESPONSE, failed, ok, printed

LISTS = (LastAppliedRecords, ClusterNodes, SavedNodes, NodePorts, Ingresses, ApiVersions, NetworkDaemonSets)


def warnings(*hosts):
    events = []
    warn_of_failed_lists({f"cp{number}": Facts(facts) for number, facts in enumerate(hosts)}, events.append)
    return [event.text for event in events]


@pytest.mark.parametrize("fact", [RELEASES, *(kind() for kind in LISTS)], ids=lambda fact: type(fact).__name__)
def test_a_failed_list_is_not_an_empty_one(fact):
    for response in (NO_RESPONSE, failed(429), CUT_OFF):
        assert parsed(fact, printed(response)) is None
    empty = parsed(fact, printed(ok({"kind": "List", "items": None})))
    assert empty is not None
    assert len(empty) == 0


def test_the_warning_names_the_lists_that_no_host_could_read():
    first = {HAS_DATA: True, RELEASES: None, ClusterNodes(): None, SavedNodes(): frozenset()}
    [text] = warnings(first, {HAS_DATA: True, RELEASES: ()})
    assert text.startswith("the API did not list nodes, so the plan may be incomplete")


def test_no_warning_for_a_new_cluster_or_a_working_api():
    assert warnings({HAS_DATA: False, ClusterNodes(): None}) == []
    assert warnings({HAS_DATA: True, ClusterNodes(): {}}) == []
