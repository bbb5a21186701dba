"""`up` works with sudo, a custom SSH port, two chained jump hosts and an agent-only key, and leaks no password."""

import os
import re
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from kbootstrap.lab.spec import HostSpec, LabSpec
from kbootstrap.model.cluster import Role
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import showing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.42.0/24")
PASSWORD = "Unmistakable-" + "0x7f3a"
HOSTS = {
    "cp1": HostSpec(address=SUBNET[11], roles=(Role.CONTROL_PLANE,), login="admin", ssh_port=2222),
    "w1": HostSpec(address=SUBNET[21], roles=(Role.WORKER,), login="deploy", jump="cp1"),
    "w2": HostSpec(address=SUBNET[22], roles=(Role.WORKER,), login="admin", jump="w1"),
}

LOGS = "journalctl --no-pager --output=cat; cat /var/log/*.log /var/log/kbootstrap/* 2>/dev/null; true"


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The public key of a passphrase-protected key that is loaded into an SSH agent."""
    directory = tmp_path_factory.mktemp("agent")
    key, socket, askpass = directory / "key", directory / "socket", directory / "askpass"
    askpass.write_text("#!/bin/sh\necho passphrase\n")
    askpass.chmod(0o700)
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "passphrase", "-f", key], check=True)
    with subprocess.Popen(["ssh-agent", "-D", "-a", socket], stdout=subprocess.DEVNULL) as running:
        wait_until(socket.exists, seconds=5, what="the agent listens")
        agent_env = {"SSH_AUTH_SOCK": str(socket), "SSH_ASKPASS": str(askpass), "SSH_ASKPASS_REQUIRE": "force"}
        subprocess.run(["ssh-add", "-q", key], env={**os.environ, **agent_env}, check=True)
        key.unlink()
        yield key.with_suffix(".pub")
        running.terminate()


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, agent: Path) -> Testbed:
    spec = LabSpec(name=f"{PREFIX}access", subnet=SUBNET, hosts=HOSTS)
    own = {"sudo_password": {"env": "W1_SUDO"}, "identity_file": str(agent)}
    environment = {"W1_SUDO": PASSWORD, "SSH_AUTH_SOCK": str(agent.with_name("socket"))}
    testbed = testbeds(spec, {"hosts": {"w1": {"ssh": own}}}, **environment)
    testbed.ssh("w1", "mkdir -p .ssh; cat >>.ssh/authorized_keys", stdin=agent.read_text(), as_root=False)
    testbed.ssh("w1", "sudo --stdin --prompt= chpasswd", stdin=f"deploy\ndeploy:{PASSWORD}\n", as_root=False)
    return testbed


def test_a_password_in_a_process_list_would_be_seen(testbed: Testbed) -> None:
    with watching(testbed.spec.name, PASSWORD) as seen:
        testbed.ssh("w1", f"sleep 1; : {PASSWORD}", as_root=False)
    assert seen


def test_up_with_sudo_a_custom_port_an_agent_and_two_jump_hosts(testbed: Testbed, agent: Path) -> None:
    with watching(testbed.spec.name, PASSWORD) as seen:
        outcome = testbed.run("up", "--verbose").expect(0, "is ready")
    assert not seen
    testbed.require_converged()
    assert PASSWORD not in outcome.text
    assert PASSWORD not in "".join(path.read_text() for path in testbed.directory.glob("state/**/*.jsonl"))
    logs = testbed.ssh("w1", f"sudo --stdin --prompt= bash -c '{LOGS}'", stdin=f"{PASSWORD}\n", as_root=False)
    assert PASSWORD not in logs
    listed = subprocess.run(["ssh-keygen", "-l", "-f", agent], capture_output=True, text=True, check=True).stdout
    fingerprint = listed.split()[1]
    assert re.search(f"Accepted publickey for deploy from {SUBNET[11]} .*{re.escape(fingerprint)}", logs)


@contextmanager
def watching(lab: str, secret: str) -> Iterator[set[str]]:
    """Collect the processes that expose a secret during the block. Lab hosts' processes are in this machine's /proc."""
    seen: set[str] = set()
    stop = threading.Event()

    def look() -> None:
        while not stop.is_set():
            seen.update(showing(secret, lab))

    thread = threading.Thread(target=look)
    thread.start()
    try:
        yield seen
    finally:
        stop.set()
        thread.join()
