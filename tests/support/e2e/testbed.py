"""Test testbed: a lab, its inventory, and the CLI under test."""

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from shlex import quote
from typing import Any

import yaml

from kbootstrap.lab.inventory import inventory
from kbootstrap.lab.lab import Lab
from kbootstrap.lab.spec import LabSpec, standard
from kbootstrap.model.sections.addons import known_addons
from tests.support.e2e.versions import LAB_VERSIONS, SUBSTITUTES

PROGRAM = Path(os.environ.get("KBOOTSTRAP", Path(sys.executable).with_name("kbootstrap")))
"""The CLI under test. Set `KBOOTSTRAP` to test another one, such as an installed package."""

SLOWDOWN = int(os.environ.get("SLOWDOWN") or 1)
"""Multiplies the timeouts, for a machine that has other work."""

UP_SECONDS = 600
"""Timeout for `up`, long enough for a busy machine."""

LONG_TIMEOUTS = {"timeouts": {"scale": 2 * SLOWDOWN}, "kube_apiserver": {"shutdown_delay_seconds": 4}}
"""Longer timeouts, because test machines are busy; they do not slow down a successful wait. The shutdown delay always
elapses in full, so it is kept short: every proxy detects a stopping apiserver within 2 s.
"""

DEFAULT_TIMEOUTS: dict[str, Any] = {"timeouts": {"scale": 1}}
"""For drills: their budgets and the failure detection are scaled by the inventory's `timeouts.scale`."""

CHANGES = 2
"""Exit code of `plan` when there are changes."""

_MARK = "kbootstrap-test-begin"
_BEGIN = f"echo {_MARK}\n"
"""Prints a marker that separates a command's output from that of the login profile."""

Changes = dict[str, list[str]]
"""The titles of changes, by host."""


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of a command."""

    command: str
    code: int
    out: str
    err: str
    seconds: float

    @property
    def text(self) -> str:
        """Standard output and standard error."""
        return f"{self.out}\n{self.err}"

    @property
    def timing(self) -> str:
        """The duration, and the table of phases if the command printed one."""
        _, head, rows = self.text.partition("PHASE ")
        return f"`{self.command}` took {self.seconds:.1f} s (exit {self.code})\n{head}{rows}".rstrip()

    def expect(self, code: int = 0, *fragments: str) -> Outcome:
        """Fail the test, with the full output, unless the exit code matches and the output contains all strings."""
        missing = [fragment for fragment in fragments if fragment not in self.text]
        if self.code != code or missing:
            wanted = f"exit {code}" + (f" and {missing}" if missing else "")
            raise AssertionError(f"`{self.command}` ended with {self.code}, wanted {wanted}:\n{self.text}")
        return self


@dataclass(frozen=True, slots=True)
class Testbed:
    """A lab with an inventory; `settings` override the inventory that the lab generates.

    `note` adds a line to the final test summary, such as the table of phases of each `up`.
    """

    spec: LabSpec
    directory: Path
    settings: Mapping[str, Any] = field(default_factory=dict)
    environment: Mapping[str, str] = field(default_factory=dict)
    note: Callable[[str], None] = lambda _: None
    program: Path = PROGRAM

    @property
    def lab(self) -> Lab:
        return Lab(self.spec.name)

    @property
    def inventory(self) -> Path:
        return self.directory / "inventory.yml"

    @property
    def control_planes(self) -> list[str]:
        return [name for name, host in self.spec.hosts.items() if "control-plane" in host.roles]

    @property
    def nodes(self) -> list[str]:
        return [name for name, host in self.spec.hosts.items() if {"control-plane", "worker"} & set(host.roles)]

    def boot(self) -> None:
        """Start the hosts and write their inventory."""
        Lab.up(self.spec)
        self.write({})

    def write(self, more: Mapping[str, Any]) -> None:
        """Write the inventory, with the overrides in `more`."""
        wanted = yaml.safe_load(inventory(self.spec))
        del wanted["power"]["status"]  # earlier releases read this inventory too
        wanted["artifacts"]["versions"] = {**LAB_VERSIONS}
        for settings in (LONG_TIMEOUTS, self.settings, more):
            wanted = _merged(wanted, settings)
        self.inventory.write_text(yaml.safe_dump(with_substitutes(wanted)))

    def with_workers(self, count: int) -> Testbed:
        """Boot the missing workers of a standard lab, and return the testbed with a new inventory."""
        larger = standard(subnet=self.spec.subnet, control_planes=len(self.control_planes), workers=count)
        testbed = replace(self, spec=self.spec.model_copy(update={"hosts": larger.hosts}))
        testbed.boot()
        return testbed

    def with_hosts(self, **counts: int) -> Testbed:
        """Boot the hosts that `standard` has with these counts, and return the testbed with them in its inventory."""
        hosts = {**standard(subnet=self.spec.subnet, **counts).hosts, **self.spec.hosts}
        Lab.up(self.spec.model_copy(update={"hosts": {**self.lab.spec.hosts, **hosts}}))
        testbed = replace(self, spec=self.spec.model_copy(update={"hosts": hosts}))
        testbed.write({})
        return testbed

    def change(self, more: Mapping[str, Any]) -> None:
        """Merge `more` into the current inventory."""
        wanted = _merged(yaml.safe_load(self.inventory.read_text()), more)
        self.inventory.write_text(yaml.safe_dump(with_substitutes(wanted)))

    def start(self, *arguments: str) -> subprocess.Popen[str]:
        """Start a command on the inventory, and do not wait for it."""
        end = arguments.index("--") if "--" in arguments else len(arguments)
        return subprocess.Popen(
            [str(self.program), *arguments[:end], "--inventory", str(self.inventory), *arguments[end:]],
            env=self._environment(),
            cwd=self.directory,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *arguments: str, timeout: float = UP_SECONDS) -> Outcome:
        """Run a command on the inventory."""
        started = time.monotonic()
        with self.start(*arguments) as process:
            try:
                out, err = process.communicate(timeout=timeout * SLOWDOWN)
            except subprocess.TimeoutExpired as late:
                process.kill()
                out, err = process.communicate()
                raise AssertionError(f"`{' '.join(arguments)}` takes longer than {timeout} s:\n{out}\n{err}") from late
        outcome = Outcome(" ".join(arguments), process.returncode, out, err, time.monotonic() - started)
        if arguments[0] == "up":
            self.note(outcome.timing)
        return outcome

    def kill_after(self, command: Sequence[str], text: str) -> None:
        """Run a command, and kill it at the first event that contains `text`."""
        with self.start(*command, "--json") as process:
            assert process.stdout
            lines = []
            try:
                for line in process.stdout:
                    if text in line:
                        return
                    lines.append(line)
            finally:
                process.kill()
        raise AssertionError(f"ended before {text!r}:\n{''.join(lines[-5:])}")

    def plan(self) -> Changes:
        """Return the changes that `plan` reports."""
        outcome = self.run("plan", "--json")
        assert outcome.code in (0, CHANGES), outcome.text
        found: Changes = {}
        for task in json.loads(outcome.out)["tasks"]:
            found.setdefault(task["host"], []).extend(change["title"] for change in task["changes"])
        assert bool(found) == (outcome.code == CHANGES), outcome.text
        return found

    def ssh(
        self, host: str, command: str, *, check: bool = True, timeout: float = 60, stdin: str = "", as_root: bool = True
    ) -> str:
        """Run a command on a host with OpenSSH and return its standard output.

        The command runs as root, or as the login user with `as_root=False`.
        """
        login = self.spec.login(host) if as_root else "root"
        if login != "root":
            command = f"sudo --reset-timestamp --stdin --prompt= bash -c {quote(f'{_BEGIN}{command}')}"
        else:
            command = f"{_BEGIN}{command}"
        done = subprocess.run(
            ["ssh", "-F", str(self.lab.ssh_config), "-o", "BatchMode=yes", host, command],
            input=f"{login}\n{stdin}" if login == "deploy" else stdin,
            capture_output=True,
            text=True,
            timeout=timeout * SLOWDOWN,
            check=False,
        )
        if check and done.returncode != 0:
            raise AssertionError(f"{host}: `{command}` ended with {done.returncode}:\n{done.stdout}\n{done.stderr}")
        return done.stdout.partition(f"{_MARK}\n")[2].strip()

    def import_image(self, archive: Path, nodes: Sequence[str]) -> None:
        """Import an image archive into the containerd of these nodes."""
        for node in nodes:
            with archive.open("rb") as content:
                command = ["ssh", "-F", self.lab.ssh_config, node, "ctr --namespace=k8s.io images import --local -"]
                subprocess.run(command, stdin=content, check=True, capture_output=True, timeout=600)

    @contextmanager
    def without_power(self, host: str) -> Iterator[None]:
        """Power off a host, and always power it on afterward so that a failure does not affect later tests."""
        self.lab.power_off(host)
        try:
            yield
        finally:
            self.lab.power_on(host)
            self.lab.wait_ssh([host])

    def kubectl(self, arguments: str, *, host: str | None = None) -> str:
        """Run kubectl as root on a control-plane host (default: the first)."""
        return self.ssh(host or self.control_planes[0], f"kubectl --request-timeout=10s {arguments}")

    def ready_nodes(self, *, host: str | None = None) -> list[str]:
        """The names of nodes that are Ready."""
        lines = self.kubectl("get nodes --no-headers", host=host).splitlines()
        return sorted(line.split()[0] for line in lines if line.split()[1].split(",")[0] == "Ready")

    def require_converged(self) -> None:
        """Assert that all nodes are Ready and the plan is empty."""
        assert self.ready_nodes() == sorted(self.nodes)
        due = self.plan()
        assert due == {}, due

    def on_all(self, command: str, hosts: Sequence[str] | None = None, timeout: float = 60) -> dict[str, str]:
        """Run a command on these hosts (default: all) in parallel and return the standard output of each."""
        names = list(self.spec.hosts if hosts is None else hosts)
        with ThreadPoolExecutor(max(1, len(names))) as pool:
            return dict(zip(names, pool.map(lambda host: self.ssh(host, command, timeout=timeout), names), strict=True))

    def _environment(self) -> dict[str, str]:
        """Return an environment with wide, colorless output and a separate journal for this testbed."""
        own = {"COLUMNS": "200", "NO_COLOR": "1", "XDG_STATE_HOME": str(self.directory / "state")}
        return {**os.environ, **own, **self.environment}


def with_substitutes(wanted: dict[str, Any]) -> dict[str, Any]:
    """An inventory with the substitute versions that its add-ons need, unless it sets those versions itself.

    No others are added: earlier releases read some inventories, and do not know these names.
    """
    addons = [addon for name, addon in known_addons().items() if name in wanted.get("addons", {})]
    used = {name for addon in addons for name in (*addon.images, *addon.programs)}
    versions = {name: version for name, version in SUBSTITUTES.items() if name in used}
    return _merged({"artifacts": {"versions": versions}}, wanted) if versions else wanted


def _merged(base: dict[str, Any], more: Mapping[str, Any]) -> dict[str, Any]:
    """Return `base` with `more` merged into it; None removes a key."""
    merged = dict(base)
    for key, value in more.items():
        if value is None:
            merged.pop(key, None)
        elif isinstance(value, Mapping) and isinstance(merged.get(key), dict):
            merged[key] = _merged(merged[key], value)
        else:
            merged[key] = value
    return merged
