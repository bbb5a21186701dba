"""Fixtures for the cluster-wide suites."""

import pytest

from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.support.etcd import EtcdCluster, ask
from kbootstrap.verify.support.fanout import Everywhere


@pytest.fixture(scope="session")
def etcd(hosts: Everywhere, cluster: Cluster) -> EtcdCluster:
    """The state of etcd as reported by its members."""
    return ask(hosts, cluster)
