"""The out-of-service taint, with a real apiserver and its eviction and StatefulSet controllers."""

import pytest

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import CheckFailed
from kbootstrap.events import ignore
from kbootstrap.guards.context import GuardContext
from kbootstrap.layouts.layout import Layout
from kbootstrap.operations.nodes import out_of_service
from kbootstrap.operations.nodes.out_of_service import may_be_fenced, read_node, remove_taint, set_taint, wait_for_pods
from kbootstrap.shell import Script
from tests.support.contracts.loopback_cluster import Loopback, made
from tests.support.golden.contexts import TOPOLOGIES

SPEC = {"containers": [{"name": "main", "image": "none"}]}


def test_the_pod_of_a_ready_node_is_replaced_and_its_successor_spared(
    api: Loopback, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(api, "run", lambda command: api.run_script(command.replace(Layout.kubectl, kubectl(Script()))))
    cluster, labels = TOPOLOGIES["vip"], {"app": "db"}
    ctx = GuardContext(cluster, cluster.host("w1"), {"cp1": api}, "run", ignore)
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": SPEC}}
    api.kubectl(
        "create --filename=-",
        made("Namespace", "fence"),
        made("Node", "w1", status={"conditions": [{"type": "Ready", "status": "True"}]}),
        made("Lease", "kube-node-lease/w1", "coordination.k8s.io/v1", spec={"leaseDurationSeconds": 40}),
        made("StatefulSet", "fence/db", "apps/v1", spec=spec),
    )
    api.kubectl("--namespace=fence wait --for=create pod/db-0")
    api.kubectl(
        "create --filename=-",
        made("Binding", "fence/db-0", target={"name": "w1"}),
        made("Pod", "fence/tolerant", spec={**SPEC, "nodeName": "w1", "tolerations": [{"operator": "Exists"}]}),
    )
    _, before = read_node(ctx)
    assert before.lease_seconds == 40
    set_taint(ctx)
    with monkeypatch.context() as patch, pytest.raises(CheckFailed, match=r"fence/db-0$"):
        patch.setattr(out_of_service, "API_SECONDS", 0)
        remove_taint(ctx)
    assert may_be_fenced(ctx)
    wait_for_pods(ctx, force=True)
    assert [pod.name for pod in read_node(ctx)[1].pods] == ["tolerant"]
    api.kubectl("--namespace=fence wait --for=create pod/db-0")
    assert "the UID in the precondition" in out_of_service._delete(api, before.pods)
    remove_taint(ctx)
    assert not may_be_fenced(ctx)
    api.kubectl("delete node/w1 namespace/fence --wait=false")
