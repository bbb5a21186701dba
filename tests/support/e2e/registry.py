"""Push to and pull from a lab cluster's registry."""

import base64
import json
import os
import subprocess
from pathlib import Path

from tests.support.contracts.cached import program
from tests.support.e2e.testbed import Testbed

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


def pull(testbed: Testbed, image: str) -> None:
    """Pull an image on a worker that does not have it."""
    output = testbed.ssh("w1", f"crictl rmi {image} >&2; crictl pull {image} 2>&1 || true", timeout=120)
    assert "up to date" in output, output
