"""The add-on network-policies: what enforces them is well. Whether they hold is a test with pods."""

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.everywhere import Everywhere
from kbootstrap.verify.queries import status_code


def test_nodes(hosts: Everywhere, cluster: Cluster) -> None:
    """kube-router says that it is well on every node."""
    nodes = [node.name for node in cluster.nodes]
    answers = hosts.run(f"{status_code(cluster)} http://127.0.0.1:20244/healthz", nodes)
    wrong = {name: said for name, said in answers.items() if said != "200"}
    assert wrong == {}, "on the node: journalctl -u kube-router"
