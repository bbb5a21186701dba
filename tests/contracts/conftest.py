"""Servers that several test modules use."""

from collections.abc import Iterator

import pytest

from kbootstrap.components.cluster.inventory_objects import RECORD_LABEL
from tests.support.contracts.loopback_cluster import Loopback, loopback_cluster
from tests.support.local import clock, pytest_collection_modifyitems, systemd
from tests.support.ssh.server import make_server

__all__ = ["clock", "make_server", "pytest_collection_modifyitems", "systemd"]


@pytest.fixture(scope="module")
def loopback(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Loopback]:
    with loopback_cluster(tmp_path_factory.mktemp("objects")) as found:
        yield found


@pytest.fixture
def api(loopback: Loopback) -> Loopback:
    """The cluster, without records of the objects and releases of other tests."""
    for label in (RECORD_LABEL, "owner=helm"):
        loopback.kubectl(f"delete secrets --all-namespaces --selector={label}")
    return loopback
