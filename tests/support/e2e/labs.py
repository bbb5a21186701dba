"""The names, subnets and hosts of the labs, and the cluster that several modules share."""

from ipaddress import IPv4Network
from typing import Any, Protocol

import pytest

from kbootstrap.lab.spec import LabSpec, standard
from tests.support.e2e.observe import installed_state
from tests.support.e2e.testbed import CHANGES, Outcome, Testbed

PREFIX = "e2e-"
"""Name prefix of every lab in these tests."""
REPAIRS_SUBNET = IPv4Network("198.18.67.0/24")
DRILLS_SUBNET = IPv4Network("198.18.51.0/24")


class TestbedFactory(Protocol):
    """Creates a testbed; `settings` override its inventory, and `environment` is passed to the CLI."""

    def __call__(self, spec: LabSpec, settings: dict[str, Any] | None = None, **environment: str) -> Testbed: ...


def ordinary_hosts(name: str, subnet: IPv4Network) -> tuple[LabSpec, dict[str, Any]]:
    """Return five differently configured, realistic hosts and their inventory settings."""
    alike = standard(name=name, subnet=subnet)
    differences: dict[str, dict[str, Any]] = {
        "cp1": {"like": "cloud", "login": "admin"},
        "cp2": {"like": "installer", "login": "deploy"},
        "cp3": {"like": "used"},
        "w1": {"like": "cloud", "resolver": "dnsmasq"},
        "w2": {"release": "trixie"},
    }
    hosts = {host: one.model_copy(update=differences[host]) for host, one in alike.hosts.items()}
    settings = {"hosts": {"cp2": {"ssh": {"sudo_password": {"env": "DEPLOY_SUDO"}}}}}
    return alike.model_copy(update={"hosts": hosts}), settings


class Shared:
    """The cluster that several modules use: three control planes, two workers, of ordinary hosts. Created on first
    use.
    """

    def __init__(self, testbed: Testbed) -> None:
        self.testbed = testbed
        self.bare_plan: Outcome | None = None
        self.saved_plan = testbed.directory / "first.plan"
        self.first_up: Outcome | None = None
        self.found: dict[str, str] = {}
        """The cluster-related state that the hosts had before the cluster was created."""

    def make(self) -> None:
        """Create the cluster on bare hosts, from a saved plan."""
        if self.first_up is None:
            self.testbed.boot()
            self.found = installed_state(self.testbed)
            self.bare_plan = self.testbed.run("plan", "--output", str(self.saved_plan)).expect(CHANGES)
            self.first_up = self.testbed.run("up", "--plan", str(self.saved_plan))
            self.first_up.expect()
        if self.first_up.code != 0:
            pytest.skip("the shared cluster has not come up")

    def bare(self) -> Testbed:
        """Return the testbed without a cluster: the existing hosts after a reset, otherwise new ones."""
        if self.first_up is not None:
            self.remove()
        self.testbed.boot()
        return self.testbed

    def remove(self) -> None:
        """Delete the cluster and its hosts; the next request creates a new one."""
        self.testbed.lab.down()
        self.first_up = None
