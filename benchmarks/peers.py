"""Ansible and pyinfra from PyPI, each running the same small deployment, tuned as its documentation advises.

Ansible uses pipelining, a fork per host and persistent connections, and gathers no facts. pyinfra is parallel by
default, and `--yes` skips its first pass. They deploy a small part of what `up` manages.
"""

import hashlib
import json
import re
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from benchmarks.testbed import Testbed, run
from kbootstrap.artifacts.artifact import ARCHITECTURES, Artifact
from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.engine.delivery import serve_artifacts
from kbootstrap.errors import CommandFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

HERE = Path(__file__).parent
DEPLOYMENT = HERE / "deployment"
VENV = HERE / ".venv"
LOCK = HERE / "requirements.lock"

ON_HOSTS = ("python3", "python3-apt")
"""The packages that Ansible's modules need on the hosts; pyinfra needs none."""
DEBS = "/var/cache/benchmark-packages"
INSTALL_SECONDS = 600.0
ANSIBLE = {
    "ANSIBLE_PIPELINING": "True",
    "ANSIBLE_HOST_KEY_CHECKING": "True",
    "ANSIBLE_SSH_ARGS": "-o ControlMaster=auto -o ControlPersist=60s",
    "ANSIBLE_NOCOLOR": "True",
    "ANSIBLE_GATHERING": "explicit",
}


def install() -> None:
    """Install both tools into a separate virtual environment, at the versions in requirements.lock."""
    note, digest = VENV / "installed", hashlib.sha256(LOCK.read_bytes()).hexdigest()
    if note.exists() and note.read_text() == digest:
        return
    run([sys.executable, "-m", "venv", "--clear", str(VENV)], cwd=HERE)
    pip = [str(VENV / "bin" / "pip"), "install", "--quiet", "--disable-pip-version-check"]
    run([*pip, "--no-deps", "--require-hashes", "--requirement", str(LOCK)], cwd=HERE)
    note.write_text(digest)


def versions() -> dict[str, str]:
    """The locked versions of Ansible and pyinfra."""
    return dict(re.findall(r"^(ansible-core|pyinfra)==(\S+)", LOCK.read_text(), re.MULTILINE))


@dataclass(frozen=True, slots=True)
class Peers:
    """Ansible and pyinfra, with inventories of the testbed's hosts in their own formats."""

    testbed: Testbed

    def prepare(self, connections: Mapping[str, Connection]) -> None:
        """Deploy once with each tool, so that later runs have nothing to change."""
        install()
        _python(self.testbed, connections)
        self._ansible_inventory.write_text(_for_ansible(self.testbed))
        self._pyinfra_inventory.write_text(_for_pyinfra(self.testbed))
        self.ansible(changes=True)
        self.pyinfra(changes=True)

    def ansible(self, *, changes: bool) -> None:
        """Deploy with Ansible. Raises CommandFailed unless it makes changes exactly when `changes` is true."""
        command = [_program("ansible-playbook"), "--inventory", str(self._ansible_inventory)]
        command += ["--forks", str(len(self.testbed.hosts)), "--extra-vars", f"@{DEPLOYMENT / 'set.json'}"]
        directory = str(self.testbed.directory / "ansible")
        output = run(
            [*command, str(DEPLOYMENT / "site.yml")],
            cwd=self.testbed.directory,
            environment={**ANSIBLE, "ANSIBLE_HOME": directory, "ANSIBLE_SSH_CONTROL_PATH_DIR": directory},
        )
        counts = [int(count) for count in re.findall(r"changed=(\d+)", output)]
        fine = len(counts) == len(self.testbed.hosts) and all((count > 0) == changes for count in counts)
        _require(output, fine=fine, changes=changes)

    def pyinfra(self, *, changes: bool) -> None:
        """Deploy with pyinfra. Raises CommandFailed unless it makes changes exactly when `changes` is true."""
        inventory, deployment = str(self._pyinfra_inventory), str(DEPLOYMENT / "deploy.py")
        output = run([_program("pyinfra"), "--yes", "--json", inventory, deployment], cwd=self.testbed.directory)
        totals = json.loads(output)["results"]["totals"]
        _require(output, fine=not totals["error"] and (totals["success"] > 0) == changes, changes=changes)

    @property
    def _ansible_inventory(self) -> Path:
        return self.testbed.directory / "ansible.json"

    @property
    def _pyinfra_inventory(self) -> Path:
        return self.testbed.directory / "pyinfra_hosts.py"


def _program(name: str) -> str:
    return str(VENV / "bin" / name)


def _require(output: str, *, fine: bool, changes: bool) -> None:
    if not fine:
        raise CommandFailed(f"{'changes' if changes else 'no change'} on any host were expected", output=output)


def _for_ansible(testbed: Testbed) -> str:
    """An Ansible inventory as JSON, which is valid YAML."""
    hosts = {name: {"ansible_host": str(testbed.spec.hosts[name].address)} for name in testbed.hosts}
    everywhere = {
        "ansible_user": "root",
        "ansible_ssh_common_args": f"-F {testbed.lab.ssh_config}",
        "ansible_python_interpreter": "/usr/bin/python3",
    }
    return json.dumps({"all": {"hosts": hosts, "vars": everywhere}})


def _for_pyinfra(testbed: Testbed) -> str:
    """A pyinfra inventory: a Python list of hosts with their connection data."""
    login = {
        "ssh_user": "root",
        "ssh_key": str(testbed.lab.identity_file),
        "ssh_known_hosts_file": str(testbed.lab.known_hosts),
        "ssh_strict_host_key_checking": "yes",
    }
    hosts = [(name, {**login, "ssh_hostname": str(testbed.spec.hosts[name].address)}) for name in testbed.hosts]
    return f"hosts = {hosts!r}\n"


def _python(testbed: Testbed, connections: Mapping[str, Connection]) -> None:
    """Install Ansible's prerequisites on the hosts, which have no package repositories."""
    addresses = {name: str(testbed.spec.hosts[name].address) for name in connections}
    seen = on_all(connections, lambda _, connection: read_facts(connection, (Identity(), InstalledPackages())))
    debs: dict[str, tuple[Artifact, ...]] = {}
    for name, facts in seen.items():
        identity, installed = facts[Identity()], facts[InstalledPackages()]
        arch = ARCHITECTURES[identity.arch]
        debs[name] = fetch_packages(
            ON_HOSTS, release=identity.codename, arch=arch, installed=installed, cache=default_cache()
        ).debs
    with serve_artifacts([deb for some in debs.values() for deb in some], addresses, "http") as deliver:

        def put(name: str, connection: Connection) -> None:
            if debs[name]:
                fetch = deliver(connection, [deb.sha256 for deb in debs[name]])
                connection.run_script(_install(debs[name], fetch), timeout=INSTALL_SECONDS).require()

        on_all(connections, put)


def _install(debs: Sequence[Artifact], fetch: str) -> str:
    """Install with apt, which unlike dpkg orders packages by their Pre-Depends."""
    lines = [f"set -eu\nmkdir -p {DEBS}\ncd {DEBS}\n{fetch}", *(f"fetch {deb.sha256} {deb.sha256}.deb" for deb in debs)]
    install = "DEBIAN_FRONTEND=noninteractive apt-get install -qq -y --no-install-recommends ./*.deb"
    return "\n".join((*lines, install, f"rm -r {DEBS}\n"))
