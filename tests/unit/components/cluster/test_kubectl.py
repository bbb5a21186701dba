"""Idempotent writes of steps survive an apiserver that drops a connection."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.components.cluster.core_addons import RetiredCas
from kbootstrap.components.cluster.node_labels import ClusterNodes
from kbootstrap.components.cluster.registrations import AssignPodCidrs
from kbootstrap.components.cluster.service_accounts import token_refreshes
from kbootstrap.facts.fact import Facts
from kbootstrap.kube.requests import ApiResponse
from kbootstrap.model.objects.manifests import ObjectKey
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell


def assign_subnet():
    step = AssignPodCidrs(("w1",), IPv4Network("10.200.0.0/16"), 24, 60)
    return step.diff(Facts({ClusterNodes(): {}}), frozenset()).script


def remove_retired_cas():
    step = RetiredCas(ctx(TOPOLOGIES["vip"], "cp1").pki)
    return step.diff(Facts(dict.fromkeys(step.needs(), ApiResponse())), frozenset()).script


def refresh_tokens():
    workload = {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"template": {"spec": {"serviceAccountName": "web"}}},
    }
    [restart] = token_refreshes([ObjectKey("", "ServiceAccount", "shop", "web")], [workload])
    return restart.script


@pytest.mark.parametrize("script", [assign_subnet, remove_retired_cas, refresh_tokens])
def test_a_write_is_repeated_after_a_dropped_connection(tmp_path, script):
    stub = f"""\
sleep() {{ :; }}
kubectl() {{
  case $* in *' patch '* | *' restart '*) printf x >>{tmp_path}/writes ;; *) return ;; esac
  [ "$(cat {tmp_path}/writes)" = xx ] || {{ echo 'http2: client connection lost' >&2; return 1; }}
}}
"""
    result = shell(stub + script().replace(str(KUBECTL.path()), "kubectl"), "-eu")
    assert (result.ok, (tmp_path / "writes").read_text()) == (True, "xx")
