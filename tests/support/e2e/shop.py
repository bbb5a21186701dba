"""An application with a volume."""

import json
import re
from dataclasses import dataclass
from typing import Any

from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

HOOKS = {
    "kbootstrap.io/backup-pre-hook": "cat /data/table >/data/dump && id -u >>/data/dump",
    "kbootstrap.io/backup-post-hook": "rm -f /data/dump",
}
USER = 1234
SERVER = "cat /data/dump >/dev/shm/dump; echo $(ls /data) >>/data/starts; trap exit TERM; sleep 9999 & wait"
"""Records the files that it finds at each start. It copies the dump, which the next backup's post hook removes."""


@dataclass(frozen=True, slots=True)
class Shop:
    """A namespace with a Deployment, whose pod has hooks and the claim `data`."""

    testbed: Testbed
    name: str

    def kubectl(self, arguments: str) -> str:
        return self.testbed.kubectl(f"--namespace={self.name} {arguments}")

    def apply(self, *objects: dict[str, Any]) -> None:
        manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": objects})
        self.testbed.ssh(
            self.testbed.control_planes[0], f"kubectl --namespace={self.name} apply --filename=-", stdin=manifest
        )

    def shell(self, command: str, *, check: bool = True) -> str:
        pod = f"kubectl --namespace={self.name} exec deployment/db --"
        return self.testbed.ssh(self.testbed.control_planes[0], f"{pod} sh -c '{command}'", check=check)

    def wait_until_running(self) -> None:
        wait_until(lambda: bool(self.shell("ls /data/starts", check=False)), seconds=120, what="the pod runs")

    def pod(self, field: str) -> str:
        return self.kubectl(f"get pods --selector=app=db --output=jsonpath={{.items[0].{field}}}")

    def create(self, **claim: object) -> None:
        """Create the claim and the Deployment, and write a table."""
        helper = self.testbed.kubectl("-n local-path-storage get configmap local-path-provisioner --output=yaml")
        image = re.findall(r'image: \\?"([^"\\]+)', helper)[0]
        container = {"name": "db", "image": image, "command": ["sh", "-c", SERVER]}
        pod = {
            "securityContext": {"runAsUser": USER},
            "containers": [{**container, "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
        }
        template = {"metadata": {"labels": {"app": "db"}, "annotations": HOOKS}, "spec": pod}
        deployment = {"selector": {"matchLabels": {"app": "db"}}, "template": template}
        claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}, **claim}
        self.apply(
            {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim},
            {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "db"}, "spec": deployment},
        )
        self.wait_until_running()
        self.shell("echo orders >/data/table")

    def require_restored(self) -> None:
        """Assert that the pod found the data and the pre hook's output when it started, and can write."""
        self.wait_until_running()
        assert self.shell("cat /dev/shm/dump && echo >>/data/table").split() == ["orders", str(USER)]
        assert self.shell("cat /data/starts").splitlines()[-1] == "dump starts table"
