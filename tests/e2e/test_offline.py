"""Air-gapped installation from bundles, on a plain Debian machine without Python, DNS or internet access."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network
from pathlib import Path

import pytest
import yaml
from pyrage import x25519

from kbootstrap.lab.spec import standard
from tests.support.contracts.cached import program
from tests.support.debian_programs import unpacked
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.members import lose
from tests.support.e2e.testbed import UP_SECONDS, Testbed, with_substitutes
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until

ADMIN = "bare1"
"""Where kbootstrap gets installed."""
CONTEXT = "/root/site"
ADDONS = {"metrics-server": {}, "traefik": {}}
TOOL = "127.0.0.1:5999/example/tool:1"
"""An image that only the machine with internet access can pull."""
OWN = {
    "tool.yaml": f"""\
apiVersion: apps/v1
kind: Deployment
metadata: {{name: tool}}
spec:
  selector: {{matchLabels: {{app: tool}}}}
  template:
    metadata: {{labels: {{app: tool}}}}
    spec: {{containers: [{{name: tool, image: "{TOOL}", imagePullPolicy: Always}}]}}
""",
    "ci": "s3cret",
}
"""Files beside the inventory."""
REGISTRY = """\
version: 0.1
storage: {filesystem: {rootdirectory: images}}
http: {addr: "127.0.0.1:5999"}
"""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    """Bare hosts, and an admin host that runs another OS release and has their SSH keys."""
    subnet, others = IPv4Network("198.18.57.0/24"), [f"{ADMIN}=trixie"]
    testbed = testbeds(standard(name=f"{PREFIX}offline", subnet=subnet, workers=1, bare=1, release=others))
    wanted = yaml.safe_load(testbed.inventory.read_text())
    keys = testbed.directory / "site"
    keys.mkdir()
    for name in ("identity_file", "known_hosts"):
        file = Path(wanted["ssh"][name]).expanduser()
        (keys / file.name).write_bytes(file.read_bytes())
        (keys / file.name).chmod(0o600)
        wanted["ssh"][name] = f"./{file.name}"
    identity = x25519.Identity.generate()
    (keys / "backup.key").write_text(f"{identity}\n")
    (keys / "backup.key").chmod(0o600)
    for directory in (keys, testbed.directory):
        for name, text in OWN.items():
            (directory / name).write_text(text)
            (directory / name).chmod(0o600)
    settings = {
        "addons": ADDONS,
        "backup": {"recipients": [str(identity.to_public())]},
        "registry": {"users": {"ci": {"file": "./ci"}}},
        "manifests": {"tool": "./tool.yaml"},
    }
    (keys / "inventory.yml").write_text(yaml.safe_dump(with_substitutes({**wanted, **settings})))
    testbed.change(settings)
    assert testbed.ssh(ADMIN, "command -v python3 || echo none") == "none"
    assert testbed.ssh(ADMIN, "getent hosts deb.debian.org || echo none") == "none"
    send(testbed, keys, CONTEXT)
    return testbed


@contextmanager
def published(testbed: Testbed) -> Iterator[None]:
    """A registry that has the image, on the machine with internet."""
    config = testbed.directory / "registry.yaml"
    config.write_text(REGISTRY)
    command = [unpacked("docker-registry") / "usr/bin/docker-registry", "serve", config]
    with subprocess.Popen(command, cwd=testbed.directory, stderr=subprocess.DEVNULL) as process:
        try:
            push = [program("crane"), "push", program("pause"), TOOL]
            wait_until(lambda: subprocess.run(push, check=False).returncode == 0, seconds=20, what="the image is there")
            yield
        finally:
            process.terminate()


def send(testbed: Testbed, source: Path, target: str) -> None:
    subprocess.run(["scp", "-qr", "-F", str(testbed.lab.ssh_config), source, f"{ADMIN}:{target}"], check=True)


def there(testbed: Testbed, command: str) -> str:
    return testbed.ssh(ADMIN, f"cd {CONTEXT} && {command}", timeout=UP_SECONDS)


def test_a_cluster_from_a_file(testbed: Testbed) -> None:
    bundle = testbed.directory / "first.bundle"
    with published(testbed):
        testbed.run(
            "bundle", "create", "--output", str(bundle), "--release", "bookworm", "--release", "trixie"
        ).expect()
    send(testbed, bundle, CONTEXT)
    there(testbed, "tar -xf first.bundle install.sh && sh install.sh first.bundle")
    assert "is ready" in there(testbed, "kbootstrap up --bundle first.bundle")
    there(testbed, "kbootstrap verify")
    testbed.kubectl("rollout status deployment/tool --timeout=50s")


def test_lost_data_and_a_lost_host(testbed: Testbed) -> None:
    testbed.kubectl("create configmap kept")
    there(testbed, "kbootstrap backup run")
    testbed.kubectl("delete configmap kept")
    there(testbed, "kbootstrap restore --identity backup.key --yes --no-verify --bundle first.bundle")
    assert "kept" in testbed.kubectl("get configmaps")

    lose(testbed, "cp2")
    send(testbed, testbed.lab.known_hosts, CONTEXT)  # the bare machine has a host key of its own
    there(testbed, "kbootstrap node replace cp2 --yes --bundle first.bundle")


def test_an_upgrade_from_what_is_new(testbed: Testbed) -> None:
    earlier, bundle = testbed.directory / "first.bundle", testbed.directory / "second.bundle"
    testbed.run("bundle", "create", "--output", str(bundle), "--since", str(earlier), "--kubernetes", NEWER).expect()
    assert bundle.stat().st_size < earlier.stat().st_size
    send(testbed, bundle, CONTEXT)
    there(testbed, f"kbootstrap upgrade --to {NEWER} --no-probes --bundle second.bundle")
    assert NEWER in testbed.kubectl("get nodes")
