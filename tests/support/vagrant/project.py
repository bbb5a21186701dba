"""A Vagrant project like this repository, with addresses that a test may use."""

import os
import shutil
import subprocess
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.lab.qemu import accelerator
from tests.support.e2e.testbed import PROGRAM, SLOWDOWN, Outcome
from tests.support.e2e.versions import LAB_VERSIONS
from tests.support.vagrant import overrides
from tests.support.vagrant.box import NAME, Box
from tests.support.vagrant.sandbox import Sandbox

ROOT = Path(__file__).parents[3]

NETWORK = "198.18.64."
"""In place of that of the inventories; Vagrant's own way to the machines is the next."""
_INVENTORIES_NETWORK = "192.168.56."

_EMULATED = """\
host: {max_clock_skew_seconds: 5}
failover: {timing: upstream}
kube_controller_manager: {extra_args: {leader-elect-lease-duration: 60s, leader-elect-renew-deadline: 40s}}
kube_scheduler: {extra_args: {leader-elect-lease-duration: 60s, leader-elect-renew-deadline: 40s}}
"""
"""Added to the inventories where there is no KVM: machines are slow, and their clocks begin with whole seconds."""

_SMALLEST = "vagrant.yml"
"""The inventory of two machines. Those with more of them leave each one emulated CPU: all are threads of one
machine."""

_APT = """\
#!/bin/sh
# The machines' network leads nowhere else, and this machine's apt needs its package sources.
exec nsenter --net=/proc/{pid}/ns/net -- {program} "$@"
"""

UP_SECONDS = 2400 * SLOWDOWN
"""More than anything here may take, under emulation on a machine that has other work."""

Note = Callable[[str], None]


@dataclass(frozen=True, slots=True)
class Project:
    """A directory with the unchanged Vagrantfile and the inventories with other addresses. `note` logs timings."""

    directory: Path
    sandbox: Sandbox
    note: Note

    def vagrant(self, *arguments: str, topology: str = "single") -> Outcome:
        """Run Vagrant in the directory."""
        command = self.sandbox.inside("vagrant", "--no-tty", *arguments)
        return self._run("vagrant", command, arguments, self._vagrants(topology))

    def kbootstrap(self, *arguments: str, inventory: str = "vagrant.yml") -> Outcome:
        """Run the command line under test on an inventory."""
        command = (str(PROGRAM), *arguments, "--inventory", f"inventories/{inventory}")
        own = {"COLUMNS": "120", "NO_COLOR": "1", "XDG_STATE_HOME": str(self.directory / "state")}
        own |= {"PATH": f"{self.directory / 'bin'}:{os.environ['PATH']}"}
        return self._run("kbootstrap", self.sandbox.in_network(*command), arguments, own)

    def _vagrants(self, topology: str) -> dict[str, str]:
        home = self.directory / "vagrant-home"
        return {"VAGRANT_HOME": str(home), "VAGRANT_DEFAULT_PROVIDER": "libvirt", "KBOOTSTRAP_TOPOLOGY": topology}

    def _run(self, program: str, command: list[str], arguments: tuple[str, ...], own: Mapping[str, str]) -> Outcome:
        began = time.monotonic()
        done = subprocess.run(
            command,
            env={**_environment(), **own},
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=UP_SECONDS,
            check=False,
        )
        command_line = " ".join((program, *arguments))
        outcome = Outcome(command_line, done.returncode, done.stdout, done.stderr, time.monotonic() - began)
        self.note(outcome.timing)
        return outcome


def make(directory: Path, sandbox: Sandbox, box: Box, note: Note) -> Project:
    """A project whose box is there; no machine is made yet."""
    emulated = accelerator.accelerator(box.kernel) != accelerator.KVM
    shutil.copy(ROOT / "Vagrantfile", directory)
    (directory / "inventories").mkdir()
    for original in (ROOT / "inventories").glob("vagrant*.yml"):
        text = original.read_text().replace(_INVENTORIES_NETWORK, NETWORK)
        text += f"artifacts: {{versions: {LAB_VERSIONS}}}\n"
        if emulated:
            text = (text if original.name == _SMALLEST else text.replace("cpus: 2", "cpus: 1")) + _EMULATED
            text = text.replace("{memory: 1536}", "{memory: 1536, cpus: 1}")  # one CPU is cheaper to emulate
            text += f"timeouts: {{scale: {8 * SLOWDOWN}}}\n"
        (directory / "inventories" / original.name).write_text(text)
    programs = directory / "bin"
    programs.mkdir()
    overrides.write_program(programs / "apt-get", _APT.format(pid=os.getpid(), program=shutil.which("apt-get")))
    (directory / "vagrant-home").mkdir()
    overrides.write(directory / "vagrant-home", box, emulated=emulated)
    project = Project(directory, sandbox, note)
    project.vagrant("box", "add", "--name", NAME, str(box.file)).expect()
    return project


def _environment() -> dict[str, str]:
    """Return the environment without the user's Vagrant, libvirt and kbootstrap variables."""
    prefixes = ("VAGRANT_", "LIBVIRT_", "KBOOTSTRAP_")
    return {name: value for name, value in os.environ.items() if not name.startswith(prefixes)}
