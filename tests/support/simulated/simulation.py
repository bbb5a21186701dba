"""Run kbootstrap's commands against simulated hosts, and interrupt them."""

import io
import json
import shlex
import shutil
from contextlib import chdir, redirect_stderr, redirect_stdout, suppress
from dataclasses import dataclass, field

import pytest

from kbootstrap.cli import main
from kbootstrap.errors import Unexpected
from tests.support.simulated.boundaries import CONTROL_MACHINE, simulated_boundaries, workspace
from tests.support.simulated.scheduler import Scheduler
from tests.support.simulated.world import etcd
from tests.support.simulated.world.apiserver import Apiserver
from tests.support.simulated.world.world import World

INVENTORY = "inventory.yml"
KILLED = 137
SECONDS_BETWEEN_COMMANDS = 10
_TRACES = ("/run/kbootstrap/lock", "/var/lib/apt/")
"""What even a command that changes nothing may write."""


class _Killed(BaseException):
    pass


@dataclass
class Outcome:
    command: str
    code: int = KILLED
    stdout: str = ""
    stderr: str = ""
    phases: list = field(default_factory=list)
    """Each PHASE@HOST that has ended, in order."""

    @property
    def text(self):
        """All output, without line breaks and indentation."""
        return " ".join((self.stdout + self.stderr).split())

    @property
    def json(self):
        """The last JSON object of the output."""
        return json.loads(self.stdout[self.stdout.rfind("\n{") + 1 :])

    def __repr__(self):
        return f"`kbootstrap {self.command}` exited with {self.code}:\n{self.stdout[-2500:]}{self.stderr[-2500:]}"


@dataclass(repr=False)
class Simulation:
    """Hosts, and an operator's working directory. Every command runs as if on a new control machine."""

    world: World = field(default_factory=World)
    files: dict = field(default_factory=dict)
    """The texts of the files in the working directory, by name."""

    def copy(self):
        return Simulation(self.world.copy(), {**self.files})

    def __getitem__(self, name):
        return self.world.hosts[name]

    @property
    def inventory(self):
        return self.files[INVENTORY]

    @inventory.setter
    def inventory(self, text):
        self.files[INVENTORY] = text

    def lose(self, *names):
        """Power hosts off. `self[name].boot()` brings one back."""
        for name in names:
            self[name].power_off()
        self.world.settle()

    def swap(self, *names):
        """Put bare hosts in the place of these."""
        for name in names:
            self.world.add_host(name, self[name].address)
        self.world.settle()

    @property
    def api(self):
        """The first apiserver that is ready; None if there is none."""
        self.world.settle()
        for host, process in self.world.processes("kube-apiserver"):
            with suppress(OSError):
                return Apiserver(host, process)
        return None

    def members(self):
        """The names of etcd's voters; empty without a quorum."""
        server = next((one for one in etcd.servers(self.world) if one.leader), None)
        return sorted(one.name for one in server.database.members if not one.is_learner) if server else []

    def nodes(self):
        return {node["metadata"]["name"]: node for node in self.api.list("nodes")}

    def versions(self, daemon="kubelet"):
        return {host.name: process.version for host, process in self.world.processes(daemon)}

    def state(self):
        """All files, with etcd's data, and all processes."""
        self.world.settle()
        found = {INVENTORY: self.inventory}
        for name, host in self.world.hosts.items():
            files = (pair for pair in host.disk.items() if pair[1].kind != "d" and not pair[0].startswith(_TRACES))
            found |= {f"{name}:{path}": entry[:-1] for path, entry in files}
            found |= {f"{name}:{unit}": error for unit, error in host.units.items()}
            found |= {f"{name}:{process.name}": process.started for process in host.processes.values()}
        return found

    def changes_since(self, earlier):
        """The names of what differs from an earlier copy."""
        old, new = earlier.state(), self.state()
        return sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))

    def ok(self, command, **how):
        """Run a command that must succeed."""
        outcome = self.run(command, **how)
        assert outcome.code == 0, outcome
        return outcome

    def run(self, command, *, ctrl_c=None, kill=None, typed="", inside=False, after_phase=lambda _point: None):
        """Run `kbootstrap COMMAND` in the working directory.

        `ctrl_c` and `kill` interrupt it after a phase: "PHASE" on its first host, "PHASE@HOST", or an index of
        `Outcome.phases`. `typed` is the input for prompts. `after_phase` is called with each PHASE@HOST. With `inside`,
        "changes of PHASE@HOST" counts too: they are made, and the checks and guards have not ended.
        """
        outcome, scheduler, remains = Outcome(command), Scheduler(), []
        due = [point for point in (ctrl_c, kill) if point is not None]

        def on_phase(point):
            if remains:
                raise _Killed
            if point.startswith("changes") and not inside:
                return None
            outcome.phases.append(point)
            after_phase(point)
            if due and due[0] in (point, point.partition("@")[0], len(outcome.phases) - 1):
                due.clear()
                if kill is None:
                    return scheduler.interrupt()
                remains.append(self.as_if_killed())
                raise _Killed
            return None

        self.world.now, self.world.sleeps = self.world.now + SECONDS_BETWEEN_COMMANDS, 0
        self._invoke(outcome, typed, simulated_boundaries(self.world, scheduler, on_phase))
        assert not due, f"it did not reach {due[0]}, only {outcome.phases}: {outcome}"
        left = remains[0] if remains else self.as_if_killed()
        self.world, self.files = left.world, left.files
        return outcome

    def as_if_killed(self):
        """A copy with what remains if the running command is killed now: its sessions end, and nothing else happens."""
        directory = workspace() / "operator"
        kept = (file for pattern in ("*", "*.files/**/*") for file in directory.glob(pattern) if file.is_file())
        files = {str(file.relative_to(directory)): file.read_text() for file in kept}
        world = self.world.copy()
        for session in world.sessions[::-1]:
            world.end_session(session)
        world.hosts.pop(CONTROL_MACHINE, None)
        world.settle(force=True)
        return Simulation(world, files)

    def _invoke(self, outcome, typed, boundaries):
        directory, stdout, stderr = workspace() / "operator", io.StringIO(), io.StringIO()
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        for name, text in self.files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
            (directory / name).chmod(0o600)
        with pytest.MonkeyPatch.context() as patches, chdir(directory):
            for name in ("HOME", "XDG_STATE_HOME", "XDG_CONFIG_HOME"):
                patches.setenv(name, str(directory / "home"))
            patches.setenv("KBOOTSTRAP_INVENTORY", INVENTORY)
            patches.delenv("KUBECONFIG", raising=False)
            patches.setattr("sys.stdin", io.TextIOWrapper(io.BytesIO(f"{typed}\n".encode())))
            with boundaries, redirect_stdout(stdout), redirect_stderr(stderr), suppress(_Killed):
                outcome.code = main.run(shlex.split(outcome.command))
        outcome.stdout, outcome.stderr = stdout.getvalue(), stderr.getvalue()
        if outcome.code == Unexpected.exit_code:
            outcome.stderr += "".join(file.read_text() for file in directory.rglob("*crash*") if file.is_file())
