"""Single-request API checks, run in a real shell against recorded responses."""

import pytest

from kbootstrap.checks.fast_path import deployment_complete, nodes_ready
from tests.support.local_host import api_says, shell

NODES = (
    '{"kind":"Table","columnDefinitions":[{"name":"Name"}],"rows":['
    '{"cells":["cp1","Ready","control-plane","10m","v1.36.4"],"object":null},'
    '{"cells":["w1","Ready,SchedulingDisabled","worker","10m","v1.36.4"],"object":null},'
    '{"cells":["w2","NotReady","worker","10m","v1.36.4"],"object":null}]}'
)
DEPLOYMENT = (
    '{"kind":"Deployment","metadata":{"name":"coredns","generation":3,"managedFields":[{"fieldsV1":{"f:replicas":{}}}]},'
    '"spec":{"replicas":2,"selector":{}},'
    '"status":{"observedGeneration":3,"replicas":2,"updatedReplicas":2,"readyReplicas":2,"availableReplicas":2,'
    '"conditions":[]}}'
)


def succeeds(probe: str, response: str) -> bool:
    """Run on a host with a kubeconfig whose API server sends this response."""
    return shell(api_says(response) + probe).ok


@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["cp1"], True),
        (["cp1", "w1"], True),
        (["cp1", "w2"], False),
        (["w"], False),
        (["w3"], False),
        ([], True),
    ],
)
def test_nodes_ready(names: list[str], expected: bool) -> None:
    assert succeeds(nodes_ready(names), NODES) == expected


@pytest.mark.parametrize("response", ["", '{"kind":"Status","code":403}'])
def test_no_response_is_not_ready(response: str) -> None:
    assert not succeeds(nodes_ready(["cp1"]), response)
    assert not succeeds(deployment_complete("kube-system", "coredns"), response)


def test_every_check_fails_without_a_kubeconfig() -> None:
    assert not shell(nodes_ready(["cp1"])).ok


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("", ""),
        ('"generation":3', '"generation":4'),
        ('"replicas":2,"selector"', '"replicas":3,"selector"'),
        ('"replicas":2,"updated', '"replicas":3,"updated'),
        ('"updatedReplicas":2', '"updatedReplicas":1'),
        ('"readyReplicas":2', '"readyReplicas":1'),
        ('"availableReplicas":2,', ""),
    ],
)
def test_deployment_complete(old: str, new: str) -> None:
    response = DEPLOYMENT.replace(old, new) if old else DEPLOYMENT
    assert succeeds(deployment_complete("kube-system", "coredns"), response) == (not old)
