"""The add-on traefik, asked where load balancers ask it."""

import pytest

from kbootstrap.model.addons import Chosen, chosen, ingress_controllers
from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.everywhere import Everywhere
from kbootstrap.verify.queries import status_code
from kbootstrap.verify.session import JOB


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """A test runs once for each instance."""
    addons = metafunc.config.stash[JOB].cluster.settings.addons
    instances = [one for one in chosen(addons) if one.addon.name == "traefik"]
    metafunc.parametrize("instance", instances, ids=[one.name for one in instances])


def test_nodes(hosts: Everywhere, cluster: Cluster, instance: Chosen) -> None:
    """Its NodePort answers on every node, and leads to an Ingress by its name."""
    port, namespace = ingress_controllers(cluster.settings.addons)[instance.name].node_port, instance.addon.namespace
    ask = f"{status_code(cluster)} --header 'Host: traefik.{namespace}'"
    nodes = {node.name: node.address for node in cluster.nodes}
    answers = hosts.run_each({name: f"{ask} http://{address}:{port}/ping" for name, address in nodes.items()})
    wrong = {name: said for name, said in answers.items() if said != "200"}
    assert wrong == {}, f"kubectl -n {namespace} logs deployment/traefik"
