"""The cluster of a journey, which each part (a test module) leaves to the next at a checkpoint."""

import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from typing import Any

import pyrage  # type: ignore[import-untyped]
import yaml

from kbootstrap.lab.spec import LabSpec
from tests.support.e2e import damage
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed

KEY = pyrage.x25519.Identity.generate()
IDENTITY = "key.txt"
"""The file with the private key of the backups, in the directory in which commands run."""

TENANT_NAMESPACE = "revocation"
QUOTA = 64 * 2**20
FEATURES = {
    "addons": {"local-path": {}},
    "backup": {"recipients": [str(KEY.to_public())], "schedule": "yearly"},
    "charts": {"shop": {"chart": "chart"}},
    "etcd": {"quota_bytes": QUOTA},
    "tenants": {"team": {"namespaces": [TENANT_NAMESPACE], "access": {"edit": ["team-editors"]}}},
}
DRILL_SETTINGS: dict[str, Any] = {
    **DEFAULT_TIMEOUTS,
    "kube_apiserver": {
        "extra_args": {f"default-{state}-toleration-seconds": "10" for state in ("not-ready", "unreachable")}
    },
}
"""Pods leave a dead node soon."""
_FILES = {
    IDENTITY: f"{KEY}\n",
    "chart/Chart.yaml": "apiVersion: v2\nname: shop\nversion: 1.0.0\n",
    "chart/templates/shop.yaml": "{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}}\n",
}
_ON_ANY_NODE = {"tolerations": [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]}


def install(testbed: Testbed, settings: Mapping[str, Any]) -> Testbed:
    """Boot the hosts, and create a cluster with a Secret and an application that outlives the workers."""
    for name, text in _FILES.items():
        (testbed.directory / name).parent.mkdir(parents=True, exist_ok=True)
        (testbed.directory / name).touch(0o600)
        (testbed.directory / name).write_text(text)
    testbed.boot()
    testbed.write(settings)
    testbed.run("up").expect(0, "is ready")
    damage.write_data(testbed)
    testbed.kubectl(f"patch deployment web --patch='{json.dumps({'spec': {'template': {'spec': _ON_ANY_NODE}}})}'")
    testbed.ssh("cp1", "kubectl rollout status deployment/web --timeout=120s", timeout=130)
    return as_written(testbed)


def as_written(testbed: Testbed) -> Testbed:
    """Return the testbed with the hosts and settings that its inventory has now."""
    settings = yaml.safe_load(testbed.inventory.read_text())
    hosts = {name: host for name, host in testbed.lab.spec.hosts.items() if name in settings["hosts"]}
    return replace(testbed, spec=testbed.spec.model_copy(update={"hosts": hosts}), settings=settings)


def require_checkpoint(testbed: Testbed) -> None:
    """Assert that the cluster is healthy, matches its inventory, and has the data of its installation."""
    problems = damage.lasting_problems(testbed)
    assert not problems, problems
    testbed.require_converged()
    damage.require_data(testbed)


@dataclass(slots=True)
class Journey:
    """Keeps one cluster running between parts. `failures` counts the failed tests of the session."""

    new_testbed: Callable[..., Testbed]
    failures: Callable[[], int]
    testbed: Testbed | None = field(default=None, init=False)

    @contextmanager
    def part(
        self,
        spec: LabSpec,
        settings: Mapping[str, Any],
        install: Callable[..., Testbed] = install,
        require_checkpoint: Callable[[Testbed], None] = require_checkpoint,
    ) -> Iterator[Testbed]:
        """Yield the cluster of the previous part if it reached its checkpoint with these hosts, otherwise a new one."""
        failures, reached = self.failures(), False
        try:
            if self.testbed is None or self.testbed.spec != spec:
                self.end()
                self.testbed = self.new_testbed(spec, FEATURES)
                self.testbed = install(self.testbed, settings)
            yield self.testbed
            if self.testbed is not None and self.failures() == failures:
                self.testbed = as_written(self.testbed)
                require_checkpoint(self.testbed)
                reached = True
        finally:
            if not reached:
                self.end()

    def end(self) -> None:
        """Delete the cluster and its hosts."""
        if self.testbed is not None:
            self.testbed.lab.down()
            self.testbed = None
