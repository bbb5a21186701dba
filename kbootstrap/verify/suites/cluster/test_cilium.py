"""The pod network Cilium: its agents are healthy. The live checks test its traffic."""

from kbootstrap.checks.endpoints import CILIUM_CONFLIST
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.queries import status_code


def test_agents(hosts: HostGroup, cluster: Cluster) -> None:
    """Cilium's agent is healthy on every node."""
    nodes = [node.name for node in cluster.nodes]
    health = sh(t"{status_code(cluster)} --header brief:true http://127.0.0.1:9879/healthz")
    codes = hosts.run(sh(t"if [ -e {CILIUM_CONFLIST} ]; then {health}; else printf 'not installed'; fi"), nodes)
    wrong = {name: code for name, code in codes.items() if code != "200"}
    assert wrong == {}, "kubectl -n kube-system describe pods -l k8s-app=cilium; `kbootstrap up` ends a migration"
