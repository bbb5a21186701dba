"""The refusal of removed hosts, with a real apiserver and kubectl."""

from tenacity import retry, stop_after_delay, wait_fixed

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.cluster.removed_nodes import RefusedNodes, admit_script
from kbootstrap.facts.fact import read_facts
from kbootstrap.operations.nodes.deletion import refuse_nodes
from kbootstrap.shell import Script
from tests.support.contracts.loopback_cluster import Loopback
from tests.support.golden.contexts import TOPOLOGIES


@retry(stop=stop_after_delay(30), wait=wait_fixed(0.5), reraise=True)
def expect_registration(api: Loopback, name: str, outcome: str) -> None:
    create = kubectl(Script(f"create --filename=- --dry-run=server --as=system:node:{name} --as-group=system:masters"))
    result = api.run_script(f"printf 'apiVersion: v1\\nkind: Node\\nmetadata: {{name: {name}}}' | {create}")
    assert outcome in result.text + result.errors


def test_only_the_removed_host_is_refused_until_it_is_admitted(api: Loopback) -> None:
    refuse_nodes(TOPOLOGIES["vip"], {"cp1": api}, ["w2"])
    expect_registration(api, "w2", "w2 was removed from the cluster")
    expect_registration(api, "w20", "created")
    assert read_facts(api, (RefusedNodes(),))[RefusedNodes()] == {"w2"}
    for _ in range(2):
        api.run_script(admit_script("w2")).require()
    expect_registration(api, "w2", "created")
    assert read_facts(api, (RefusedNodes(),))[RefusedNodes()] == set()
