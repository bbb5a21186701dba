"""Fixtures for the suites of one host: the host and its expected state."""

from typing import Any

import pytest
from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Host
from kbootstrap.verify import layout
from kbootstrap.verify.runner.backend import COMMAND_SECONDS, create_host
from kbootstrap.verify.runner.session import REMOTES, SPEC
from kbootstrap.verify.support.queries import module_commands

EXPECTATIONS: dict[str, Any] = {
    "package": layout.packages,
    "module": layout.modules,
    "sysctl": layout.sysctls,
    "unit": layout.units,
    "component": layout.binaries,
    "port": layout.ports,
    "certificate": layout.certificates,
    "kubeconfig": layout.kubeconfigs,
    "ca": layout.cas,
    "secret": layout.secrets,
    "directory": layout.directories,
    "apiserver_flag": layout.apiserver_flags,
    "real_server": layout.real_servers,
}
"""A test with one of these parameters runs once for each item that the host should have."""


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    spec = metafunc.config.stash[SPEC]
    for name, expected in EXPECTATIONS.items():
        if name in metafunc.fixturenames:
            metafunc.parametrize(name, expected(spec.cluster, spec.cluster.host(spec.subject)), ids=str)


@pytest.fixture(scope="session")
def subject(request: pytest.FixtureRequest) -> Host:
    """The host as defined in the inventory."""
    spec = request.config.stash[SPEC]
    return spec.cluster.host(spec.subject)


@pytest.fixture(scope="session")
def host(request: pytest.FixtureRequest) -> Remote:
    """The testinfra host. Its modules run a command for each property, so most of those are fetched at once."""
    spec = request.config.stash[SPEC]
    remote, scale = request.config.stash[REMOTES][spec.subject], spec.cluster.settings.timeouts.scale
    if spec.prefetch:
        commands = module_commands(spec.cluster, spec.cluster.host(spec.subject))
        remote.prefetch(commands, timeout=COMMAND_SECONDS * scale)
    return create_host(remote, scale)
