"""A control plane on loopback that replaces the first control-plane host, so that steps run against a real API."""

import base64
import json
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import yaml

from kbootstrap.backups.serving.apiserver import USER
from kbootstrap.components.binaries import HELM, KUBECTL
from kbootstrap.components.cluster import charts, kubectl, manifests
from kbootstrap.engine.plan import Plan, make_plan
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.engine.script import task_script
from kbootstrap.facts.fact import Facts
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.operations.runner.losses import confirm_losses
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.planning.planner import _gather_step_facts
from kbootstrap.shell import Script
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from tests.support.contracts.cached import program
from tests.support.e2e.small_cluster import SmallCluster, small_cluster
from tests.support.golden.bare import bare
from tests.support.local_host import LocalConnection

PLAYBOOK = Playbook(name="objects", phases=(Phase(phase="addons"),))
CONTROLLERS = (
    "namespace-controller,garbage-collector-controller,persistentvolumeclaim-protection-controller,"
    "persistentvolume-protection-controller,clusterrole-aggregation-controller,statefulset-controller,"
    "serviceaccount-controller,taint-eviction-controller,"
    "node-lifecycle-controller"  # creates the index of pods that taint eviction uses
)
SCALE = 4.0


class Loopback(LocalConnection):
    """Runs a host's scripts with this machine's paths in place of the host's. `trips` counts them."""

    def __init__(self, directory: Path, paths: Mapping[object, object], control_plane: SmallCluster) -> None:
        super().__init__("cp1", scale=SCALE)
        self.directory, self.paths, self.trips = directory, paths, 0
        self.control_plane = control_plane

    def run_script(
        self, script: str, *, timeout: float = COMMAND_TIMEOUT, on_line: Callable[[str], None] | None = None
    ) -> Result:
        self.trips += 1
        for theirs, ours in self.paths.items():
            script = script.replace(str(theirs), str(ours))
        done = subprocess.run(["sh"], input=script.encode(), capture_output=True, timeout=timeout, check=False)
        return Result("cp1", "sh", done.returncode, done.stdout, done.stderr, 0.0)

    def kubectl(self, arguments: str, *objects: Mapping[str, Any]) -> str:
        """Run kubectl with `objects` as standard input, require success, and return its output."""
        text = "\n".join(map(json.dumps, objects))
        result = self.run_script(f"{kubectl.kubectl(Script(arguments), timeout=60)} <<'END'\n{text}\nEND\n")
        assert result.ok, result.errors
        return result.text.strip()

    def has(self, what: str) -> bool:
        return bool(self.kubectl(f"get {what} --ignore-not-found --output=name"))

    def plan(self, steps: Sequence[Step]) -> Plan:
        by_phase = {"addons": steps}
        return make_plan(PLAYBOOK, {"cp1": by_phase}, {"cp1": _gather_step_facts(self, Facts(), by_phase)})

    def blind_plan(self, steps: Sequence[Step]) -> Plan:
        """The plan that is made while the API is down."""
        return make_plan(PLAYBOOK, {"cp1": {"addons": steps}}, {"cp1": bare([*steps])})

    def execute(self, plan: Plan, *, confirmed: bool = False) -> Result:
        [task] = confirm_losses(plan, lambda _losses: confirmed).tasks
        return self.run_script(task_script(task.changes, Script(), "marker", scale=SCALE).text, timeout=300)

    def up(self, steps: Sequence[Step], *, confirmed: bool = False) -> Plan:
        """Plan and execute, require success, and return the plan."""
        plan = self.plan(steps)
        result = self.execute(plan, confirmed=confirmed)
        assert result.ok, result.errors
        return plan


def made(kind: str, name: str, api: str = "v1", **more: object) -> dict[str, Any]:
    """`name` may be NAMESPACE/NAME."""
    namespace, _, name = name.rpartition("/")
    metadata = {"name": name} | ({"namespace": namespace} if namespace else {})
    return {"apiVersion": api, "kind": kind, "metadata": metadata, **more}


def diff(plan: Plan) -> str:
    return "\n".join(change.diff for task in plan.tasks for change in task.changes)


@contextmanager
def loopback_cluster(directory: Path) -> Iterator[Loopback]:
    """etcd, an apiserver, and the few controllers that the tests need."""
    program("kube-apiserver")  # skips, where `small_cluster` would build it
    manager, client = program("kube-controller-manager"), program("kubectl")
    with small_cluster(directory) as small:
        ca = small.maker.pki.kubernetes
        certificate, key = (
            base64.b64encode(part).decode() for part in issue_certificate(ca, USER, datetime.now(UTC), 1)
        )
        ca_file = small.scratch.write("ca.pem", ca.certificate)
        server = {"server": f"https://127.0.0.1:{small.api.access.port}", "certificate-authority": str(ca_file)}
        config = {
            "clusters": [{"name": "here", "cluster": server}],
            "users": [{"name": "admin", "user": {"client-certificate-data": certificate, "client-key-data": key}}],
            "contexts": [{"name": "here", "context": {"cluster": "here", "user": "admin"}}],
            "current-context": "here",
        }
        kubeconfig = small.scratch.write("admin.conf", yaml.safe_dump(config).encode())
        options = (f"--kubeconfig={kubeconfig}", "--leader-elect=false", "--secure-port=0")
        small.scratch.start("controllers", (manager, *options, f"--controllers={CONTROLLERS}"))
        (directory / "kubectl").symlink_to(client)  # field managers are named after the binary
        paths = {
            ADMIN_CONF: kubeconfig,
            CA_CERTIFICATE: ca_file,
            KUBECTL.path(): directory / "kubectl",
            HELM.path(): directory / "helm",
            kubectl.CACHE: directory / "cache",
            charts.DIRECTORY: directory / "run",
            manifests.DIRECTORY: directory / "addons",
            "root:root": f"{directory.owner()}:{directory.group()}",
        }
        yield Loopback(directory, paths, small)
