"""The testbed of a benchmark: a dedicated lab, its inventory, and the kbootstrap command line."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from ipaddress import IPv4Network
from pathlib import Path
from tempfile import TemporaryDirectory

import yaml
from pyrage import x25519

from benchmarks.openssh import OpenSsh
from kbootstrap.cli.arguments.registration import CHANGES_PENDING
from kbootstrap.errors import CommandFailed
from kbootstrap.lab.inventory import inventory
from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import HostSpec, LabSpec, Options, standard
from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.load import load_inventory

PROGRAM = Path(sys.executable).with_name("kbootstrap")
FIRST_WORKER = 21
_BACKUP_KEY = "backup.key"
IDENTITY = f"--identity={_BACKUP_KEY}"
TIMEOUT = 3600.0
"""Timeout in seconds for a measured command: more than the slowest needs on a busy machine."""


@dataclass(frozen=True, slots=True)
class Testbed:
    """The hosts of a lab. `directory` is a local working directory that is removed with them."""

    spec: LabSpec
    directory: Path
    program: Path = PROGRAM

    @property
    def lab(self) -> Lab:
        return Lab(self.spec.name)

    @property
    def hosts(self) -> list[str]:
        return list(self.spec.hosts)

    @property
    def first(self) -> str:
        """The first control-plane host."""
        return self.hosts[0]

    @property
    def cluster(self) -> Cluster:
        return load_inventory(self.inventory)

    @property
    def ssh(self) -> OpenSsh:
        return OpenSsh(self.lab.ssh_config)

    @property
    def inventory(self) -> Path:
        return self.directory / "inventory.yml"

    @property
    def environment(self) -> dict[str, str]:
        """The environment that isolates kbootstrap's state from the user's, and a release from this checkout."""
        return {"XDG_STATE_HOME": str(self.directory / "state"), "PYTHONPATH": "", "PYTHONDONTWRITEBYTECODE": ""}

    def renew(self) -> None:
        """Replace all hosts with bare ones."""
        self.lab.down()
        Lab.up(self.spec)
        self.inventory.write_text(inventory(self.spec))

    def configure(self, sections: Mapping[str, object]) -> None:
        """Replace top-level sections of the inventory."""
        self.inventory.write_text(yaml.safe_dump({**yaml.safe_load(self.inventory.read_text()), **sections}))

    def new_backup_key(self) -> str:
        """Write the private key that IDENTITY names, and return its recipient."""
        key = x25519.Identity.generate()
        (self.directory / _BACKUP_KEY).write_text(f"{key}\n")
        return str(key.to_public())

    def fill_cache(self) -> None:
        """Fetch the artifacts for bare hosts by planning, which changes nothing on them."""
        self.kbootstrap("plan", "--no-diff", codes=(CHANGES_PENDING,))

    def kbootstrap(self, *arguments: str, codes: Sequence[int] = (0,)) -> str:
        """Run kbootstrap and return its output. Raises CommandFailed if the exit code is not in `codes`."""
        command = [str(self.program), *arguments, "--inventory", str(self.inventory)]
        return run(command, cwd=self.directory, codes=codes, environment=self.environment)


@contextmanager
def temporary_testbed(name: str, subnet: str, *, control_planes: int = 3, workers: int = 2) -> Iterator[Testbed]:
    """Create bare hosts, after removing leftovers of a killed run. They are always removed on exit."""
    spec = _lab(name, IPv4Network(subnet), control_planes, workers)
    with TemporaryDirectory(prefix=f"kbootstrap-{name}-") as directory:
        testbed = Testbed(spec, Path(directory))
        try:
            testbed.renew()
            yield testbed
        finally:
            with _undisturbed():
                testbed.lab.down()


def _lab(name: str, subnet: IPv4Network, control_planes: int, workers: int) -> LabSpec:
    """The control plane, with workers at all following addresses: the default range holds only sixty."""
    # Packages that cloud images have, and that the other installers expect on a server.
    options = Options(packages=("ca-certificates", "curl", "dbus", "python3"))
    spec = standard(name=name, subnet=subnet, options=options, control_planes=control_planes, workers=0)
    free = (address for address in list(subnet)[FIRST_WORKER:] if address != spec.vip)
    more = {f"w{number + 1}": HostSpec(address=next(free), roles=(Role.WORKER,)) for number in range(workers)}
    return spec.model_copy(update={"hosts": {**spec.hosts, **more}})


def run(
    command: Sequence[str], *, cwd: Path, codes: Sequence[int] = (0,), environment: Mapping[str, str] | None = None
) -> str:
    """Run a local command and return its stdout. Raises CommandFailed on a timeout or an exit code not in `codes`."""
    try:
        done = subprocess.run(
            command,
            cwd=cwd,
            env={**os.environ, **(environment or {})},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise CommandFailed(
            f"{Path(command[0]).name} timed out after {TIMEOUT:.0f} s",
            command=" ".join(command),
            hint="run the benchmark on an idle machine",
        ) from error
    if done.returncode not in codes:
        raise CommandFailed(
            f"{Path(command[0]).name} exited with code {done.returncode}",
            command=" ".join(command),
            output=f"{done.stdout[-4000:]}\n{done.stderr[-4000:]}",
        )
    return done.stdout


@contextmanager
def _undisturbed() -> Iterator[None]:
    """Keep a second Ctrl-C from interrupting the cleanup."""
    before = {number: signal.signal(number, signal.SIG_IGN) for number in (signal.SIGINT, signal.SIGTERM)}
    try:
        yield
    finally:
        for number, handler in before.items():
            signal.signal(number, handler)
