"""Push to and pull from a lab cluster's registry."""

import base64
import json
import os
import subprocess
from pathlib import Path

from kbootstrap.components.host.system import REGISTRY_STORAGE
from tests.support.contracts.cached import program
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

PASSWORD = "s3cret word"
COPIED_SECONDS = 30


def registry(testbed: Testbed) -> str:
    return f"{testbed.spec.vip}:5000"


def crane(testbed: Testbed, *arguments: str | Path, password: str = PASSWORD) -> str:
    """Run crane as an external client that trusts the cluster's CA."""
    ca, home = testbed.directory / "ca.crt", testbed.directory / "docker"
    if not ca.exists():
        ca.write_text(testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"))
    home.mkdir(exist_ok=True)
    login = base64.b64encode(f"ci:{password}".encode()).decode()
    (home / "config.json").write_text(json.dumps({"auths": {registry(testbed): {"auth": login}}}))
    environment = {**os.environ, "DOCKER_CONFIG": str(home), "SSL_CERT_FILE": str(ca)}
    done = subprocess.run(
        [program("crane"), *arguments], env=environment, capture_output=True, text=True, check=False, timeout=120
    )
    return done.stdout if done.returncode == 0 else f"refused: {done.stderr}"


def push(testbed: Testbed, name: str) -> None:
    assert "refused" not in crane(testbed, "push", program("pause"), f"{registry(testbed)}/{name}")


def wait_until_replicated(testbed: Testbed, repository: str, seconds: float = COPIED_SECONDS) -> None:
    """Wait for the file of the tag `1` on each control-plane host. Its directory arrives even on a full disk."""
    stored = f"ls {REGISTRY_STORAGE}/docker/registry/v2/repositories/{repository}/_manifests/tags/1/current/link"
    for name in testbed.control_planes:
        wait_until(lambda name=name: testbed.ssh(name, stored, check=False), seconds=seconds, what=f"{name} has it")


def pull(testbed: Testbed, image: str) -> None:
    """Pull an image on a worker that does not have it."""
    # `crictl rmi` would delete all names of the image, also that of the sandbox image.
    output = testbed.ssh("w1", f"ctr -n k8s.io images rm {image} >&2; crictl pull {image} 2>&1 || true", timeout=120)
    assert "up to date" in output, output
