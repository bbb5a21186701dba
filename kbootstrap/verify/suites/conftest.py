"""Fixtures for all suites: the cluster as defined in the inventory, its hosts and its API.

To add a test:
1. Add it to a suite. The first line of its docstring is its title. `assert found == expected, "what to do"` is
   enough for a good message. Prefer testinfra's modules. Each distinct command runs only once, and costs a round
   trip unless `support.queries.module_commands` lists it.
2. Record the responses of a healthy cluster in a lab: `python -m tests.support.verify.record INVENTORY`.
3. Break the recording in `tests/unit/verify`, where a test that has never failed is an error.
"""

from datetime import datetime

import pytest

from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.verify.runner.session import REMOTES, SPEC, SessionSpec
from kbootstrap.verify.support import kube
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.kube import Kube


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Run a test with a `node`, `control_plane` or `application` parameter once for each of them."""
    cluster = metafunc.config.stash[SPEC].cluster
    for name, hosts in (("node", cluster.nodes), ("control_plane", cluster.control_planes)):
        if name in metafunc.fixturenames:
            metafunc.parametrize(name, hosts, ids=[host.name for host in hosts])
    if "application" in metafunc.fixturenames:
        metafunc.parametrize("application", list(cluster.settings.applications))


@pytest.fixture(scope="session")
def spec(request: pytest.FixtureRequest) -> SessionSpec:
    return request.config.stash[SPEC]


@pytest.fixture(scope="session")
def cluster(spec: SessionSpec) -> Cluster:
    return spec.cluster


@pytest.fixture(scope="session")
def minimum_days(spec: SessionSpec) -> int:
    """The number of days for which certificates must still be valid."""
    return spec.minimum_days


@pytest.fixture(scope="session")
def now(spec: SessionSpec) -> datetime:
    """The time of the verification, by this machine's clock."""
    return spec.now


@pytest.fixture(scope="session")
def hosts(request: pytest.FixtureRequest, cluster: Cluster) -> HostGroup:
    """All hosts that the session can reach."""
    remotes = request.config.stash[REMOTES]
    return HostGroup(dict(remotes), cluster.settings.timeouts.scale)


@pytest.fixture(scope="session")
def api(spec: SessionSpec) -> Kube:
    """The API client. Without access, one test reports the reason and the others are skipped."""
    if isinstance(spec.api, str):
        pytest.skip("the API is not accessible")
    return kube.create_client(spec.api, spec.cluster.settings.timeouts.scale)


@pytest.fixture
def own_cluster(cluster: Cluster) -> None:
    """Skip a test of what only kbootstrap sets up, if another tool manages the cluster."""
    if tool := layout_of(cluster).tool:
        pytest.skip(f"{tool} manages this")
