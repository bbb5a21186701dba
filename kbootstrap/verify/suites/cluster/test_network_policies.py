"""The add-on network-policies: its controller is healthy. A live check tests that policies are enforced."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.queries import status_code


def test_nodes(hosts: HostGroup, cluster: Cluster) -> None:
    """kube-router is healthy on every node."""
    nodes = [node.name for node in cluster.nodes]
    codes = hosts.run(sh(t"{status_code(cluster)} http://127.0.0.1:20244/healthz"), nodes)
    wrong = {name: code for name, code in codes.items() if code != "200"}
    assert wrong == {}, "on the node: journalctl -u kube-router"
