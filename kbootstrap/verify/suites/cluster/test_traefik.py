"""The add-on traefik, queried at the NodePort that load balancers use."""

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import EnabledAddon, enabled_addons, ingress_controllers
from kbootstrap.shell import sh
from kbootstrap.verify.runner.session import SPEC
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.queries import status_code


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run each test once per enabled Traefik instance."""
    addons = metafunc.config.stash[SPEC].cluster.settings.addons
    instances = [one for one in enabled_addons(addons) if one.addon.name == "traefik"]
    metafunc.parametrize("instance", instances, ids=[one.name for one in instances])


def test_nodes(hosts: HostGroup, cluster: Cluster, instance: EnabledAddon) -> None:
    """The NodePort responds on every node and routes to an Ingress by hostname."""
    port, namespace = ingress_controllers(cluster.settings.addons)[instance.name].node_port, instance.addon.namespace
    command = sh(t"{status_code(cluster)} --header 'Host: traefik.{namespace}'")
    nodes = {node.name: node.address for node in cluster.nodes}
    codes = hosts.run_each({name: sh(t"{command} http://{address}:{port}/ping") for name, address in nodes.items()})
    wrong = {name: code for name, code in codes.items() if code != "200"}
    assert wrong == {}, f"kubectl -n {namespace} logs deployment/traefik"
