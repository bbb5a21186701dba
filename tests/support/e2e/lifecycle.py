"""Five hosts whose cluster keeps an application and its data through a sequence of tests."""

import json
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.lab.spec import LabSpec
from tests.support.e2e import applications
from tests.support.e2e.backups import require_secret
from tests.support.e2e.journey import IDENTITY, KEY
from tests.support.e2e.labs import TestbedFactory
from tests.support.e2e.observe import installed_state
from tests.support.e2e.testbed import SLOWDOWN, Testbed

UNHEALTHY = 7
"""The exit code of `status`."""


@dataclass(frozen=True, slots=True)
class Life:
    """The cluster and the initial state that later tests need."""

    testbed: Testbed
    identity: Path
    """The private key of the cluster's backups."""
    bare: dict[str, str]
    """What `installed_state` found on the hosts before the installation."""


def bare_hosts(testbeds: TestbedFactory, spec: LabSpec, **environment: str) -> Life:
    """Boot the hosts, with an inventory that enables backups."""
    backup = {"recipients": [str(KEY.to_public())], "schedule": "off"}  # the default would fire in a run over midnight
    testbed = testbeds(spec, {"timeouts": {"scale": SLOWDOWN}, "backup": backup}, **environment)
    identity = testbed.directory / IDENTITY
    identity.touch(0o600)
    identity.write_text(f"{KEY}\n")
    return Life(testbed, identity, installed_state(testbed))


def require_healthy(testbed: Testbed) -> None:
    """`status` is healthy, the plan is empty, the Secret is readable, and the application responds on every node."""
    testbed.run("status").expect(0, "healthy")
    testbed.require_converged()
    require_secret(testbed)
    applications.wait_for_answers(testbed)


def cluster_id(testbed: Testbed) -> str:
    """Return the ID that all hosts have, each with its own name."""
    found = {host: json.loads(text) for host, text in testbed.on_all("cat /var/lib/kbootstrap/identity.json").items()}
    assert [one["host"] for one in found.values()] == list(found)
    [shared] = {one["id"] for one in found.values()}
    return shared
