"""Create, inspect, power and remove a lab. Everything else is done over SSH.

Every resource on this machine is named after its lab and is found by that name, because the state file may be lost.
"""

import os
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from pydantic import BaseModel, ValidationError, model_validator

from kbootstrap.errors import Advice, InvalidInput, LabError
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.lab import base, cgroups, keys, machine, modules, network, ssh_check
from kbootstrap.lab.host import Host
from kbootstrap.lab.likeness import recipes
from kbootstrap.lab.lock import locked
from kbootstrap.lab.nspawn import container
from kbootstrap.lab.qemu import virtual_machine
from kbootstrap.lab.qemu.accelerator import KVM, TCG, accelerator
from kbootstrap.lab.requirements import has_containers, require_machine, require_root
from kbootstrap.lab.spec import LAB_NAME, Hardware, LabSpec

_LOCK_SECONDS = 300
_KILL_SECONDS = 30
_BOOT_SECONDS = 60
_BOOT_SECONDS_PER_HOST = 2  # fifty hosts boot in 20 s on two cores (measured)
_BOOT_SECONDS_PER_VM = {"amd64": 60, "arm64": 300}  # emulated VMs are slow, especially on a busy machine
_PROBE_SECONDS = 3
_POLL_SECONDS = 2
_VM_SECONDS = 10
"""SSH check timeout if any host is a virtual machine: a busy emulated sshd takes seconds to send its banner."""
_PARALLEL = 16
_CONSOLE_LINES = 20
"""The number of console lines to show when a host fails to boot."""


@dataclass(frozen=True, slots=True)
class HostStatus:
    """The status of a lab host."""

    name: str
    address: str
    ssh_port: int
    roles: tuple[str, ...]
    vm: bool
    on: bool
    ssh: bool


class _StateV1(BaseModel):
    """The original format of a lab's state file, read only to migrate it."""

    spec: LabSpec
    base: str | None = None
    vm: dict[str, str] | None = None


class _State(BaseModel):
    """The stored state of a lab: its spec, each host's base root, and the accelerator of its amd64 virtual machines."""

    spec: LabSpec
    roots: dict[str, Path]
    accelerator: str | None = None

    def accelerator_of(self, vm: Hardware) -> str:
        """Return the value for QEMU's `-accel`."""
        return (self.accelerator or KVM) if vm.arch == "amd64" else TCG

    @model_validator(mode="before")
    @classmethod
    def _migrate(cls, state: dict[str, object]) -> dict[str, object]:
        """Convert the original state file format, which had one base root for containers and one for VMs."""
        if "roots" in state:
            return state
        first = _StateV1.model_validate(state)
        vm = first.vm or {}
        roots = {name: vm.get("base") if host.vm else first.base for name, host in first.spec.hosts.items()}
        return {"spec": first.spec, "roots": roots, "accelerator": vm.get("accelerator")}


class Lab:
    """A lab on this machine, by name. Needs root."""

    def __init__(self, name: str) -> None:
        _require_linux()
        if not re.fullmatch(LAB_NAME, name):  # it is a part of the paths that `down` deletes
            raise InvalidInput(
                f"{name!r} is not the name of a lab",
                hint=f"the labs on this machine are the directories in {machine.STATE}",
            )
        self.name = name
        self.directory = machine.STATE / name
        self.user_dir = Path.home() / keys.user_dir(name)

    @property
    def identity_file(self) -> Path:
        """The private SSH key for all hosts."""
        return self.user_dir / "id_ed25519"

    @property
    def known_hosts(self) -> Path:
        """The known_hosts file with every host's key."""
        return self.user_dir / "known_hosts"

    @property
    def ssh_config(self) -> Path:
        """The configuration file for `ssh -F`, with an entry for every host."""
        return self.user_dir / "ssh_config"

    @property
    def spec(self) -> LabSpec:
        """The spec from which the lab was created. Raises `LabError` if the lab does not exist."""
        return self._state().spec

    @classmethod
    def up(cls, spec: LabSpec, emit: Sink = ignore) -> Lab:
        """Create the lab or its missing parts, and wait until every host's sshd responds.

        Hosts can be added to an existing lab. Any other change raises `LabError`.
        """
        lab = cls(spec.name)
        require_machine(spec, [partial(lab._require_base, spec, name) for name in spec.hosts])
        with lab._locked() as lock:
            if not lab._state_file.exists():
                lab._remove()  # leftovers of an interrupted `down`
            if has_containers(spec):
                modules.load(emit)
            state = lab._save_state(spec, emit)
            hosts = [lab._host(state, name) for name in spec.hosts]
            if network.create(spec):
                _in_parallel(Host.power_off, hosts)  # running hosts have lost their link
            lab._prepare_hosts(spec, hosts)
            if off := [host for host in hosts if not host.is_on()]:
                emit(Note(f"booting {len(off)} of {len(hosts)} hosts"))
                _in_parallel(lambda host: host.power_on(lock), off)
            lab.wait_ssh()
        return lab

    def down(self, emit: Sink = ignore) -> None:
        """Remove the lab completely, even if it was only partly created or partly removed."""
        require_root()
        with self._locked():
            if self.traces():
                emit(Note(f"removing lab {self.name}"))
            self._remove()
            if left := self.traces():
                raise LabError(f"lab {self.name} could not be removed completely", output="\n".join(left))

    def traces(self) -> list[str]:
        """List the lab's resources on this machine, except its lock."""
        directories = [directory for directory in (self.directory, self.user_dir) if directory.exists()]
        return [*map(str, cgroups.groups(self.name)), *network.list_resources(self.name), *map(str, directories)]

    def status(self) -> list[HostStatus]:
        """Return the current status of each host. Raises `LabError` if the lab does not exist."""
        state = self._state()
        spec = state.spec
        on = {name for name in spec.hosts if self._host(state, name).is_on()}
        ssh = self._responding(spec, on, _PROBE_SECONDS)
        return [
            HostStatus(name, str(host.address), spec.ssh_port(name), host.roles, bool(host.vm), name in on, name in ssh)
            for name, host in spec.hosts.items()
        ]

    def emulates(self) -> bool:
        """Whether the lab has virtual machines that are emulated, without KVM."""
        state = self._state()
        return any(state.accelerator_of(host.vm) != KVM for host in state.spec.hosts.values() if host.vm)

    def is_on(self, host: str) -> bool:
        """Whether a host has power."""
        return self._host(self._state(), host).is_on()

    def power_off(self, host: str) -> None:
        """Power a host off. Does nothing if it is already off."""
        target = self._host(self._state(), host)
        with self._locked():
            target.power_off()

    def power_on(self, host: str) -> None:
        """Boot a host without waiting (see `wait_ssh`). Does nothing if it is already on."""
        target = self._host(self._state(), host)
        with self._locked() as lock:
            target.power_on(lock)

    def reinstall(self, host: str) -> None:
        """Reset a lab host to a fresh operating system: boot it from a new disk, with a new SSH host key."""
        state = self._state()
        target = self._host(state, host)
        with self._locked() as lock:
            target.power_off()
            machine.remove(target.directory)
            self._prepare_hosts(state.spec, [self._host(state, name) for name in state.spec.hosts])
            target.power_on(lock)

    def wait_ssh(self, hosts: Iterable[str] | None = None, timeout: float | None = None) -> None:
        """Wait until sshd responds on these hosts (default: all). Raises `LabError` after `timeout` seconds."""
        state = self._state()
        names = set(state.spec.hosts if hosts is None else hosts)
        for_vms = sum(_BOOT_SECONDS_PER_VM[vm.arch] for name in names if (vm := state.spec.hosts[name].vm))
        boot_timeout = timeout or _BOOT_SECONDS + _BOOT_SECONDS_PER_HOST * len(names) + for_vms
        deadline = time.monotonic() + boot_timeout
        while names:
            names -= self._responding(state.spec, names, _POLL_SECONDS)
            off = sorted(name for name in names if not self._host(state, name).is_on())
            failed = off or (sorted(names) if time.monotonic() > deadline else [])
            if failed:
                raise LabError(
                    f"{', '.join(failed)} {'powered off' if off else f'did not answer SSH within {boot_timeout:g} s'}",
                    output=_console_tail(self._host(state, failed[0]).console),
                    hint=Advice("{} shows which hosts are running", f"lab status --name {self.name}")
                    + ("" if off else "; on a slow machine, run `lab up` again to wait longer"),
                )

    @contextmanager
    def _locked(self) -> Iterator[int]:
        """Lock the lab against concurrent changes. The lock file is removed with the lab."""
        path = machine.LOCKS / f"kbootstrap-lab-{self.name}"
        with locked(path, timeout=_LOCK_SECONDS) as lock:
            try:
                yield lock
            finally:
                if not self.directory.exists():
                    path.unlink()

    def _remove(self) -> None:
        """Remove the lab, state file first: the next command then resumes an interrupted removal."""
        self._state_file.unlink(missing_ok=True)
        cgroups.kill(self.name, timeout=_KILL_SECONDS)
        network.remove(self.name)
        cgroups.remove(self.name, timeout=_KILL_SECONDS)
        shutil.rmtree(self.user_dir, ignore_errors=True)
        machine.release(self.directory)

    @property
    def _state_file(self) -> Path:
        return self.directory / "lab.json"

    def _state(self) -> _State:
        try:
            return _State.model_validate_json(self._state_file.read_text())
        except FileNotFoundError as error:
            raise LabError(f"there is no lab {self.name}", hint=Advice("create one with {}", "lab up")) from error
        except ValidationError as error:
            raise LabError(
                f"lab {self.name} was created by another version of kbootstrap",
                hint=Advice("use that version, or run {}", f"lab down --name {self.name}"),
            ) from error

    def _require_base(self, spec: LabSpec, name: str) -> None:
        """Raise `LabError` if host `name` is new and this machine cannot provide its base root file system."""
        if not os.access(self.directory / "hosts" / name, os.F_OK):
            base.require_sources(Path.home() / keys.CACHE, *_root(spec, name))

    def _save_state(self, spec: LabSpec, emit: Sink) -> _State:
        """Write the lab's state file for `spec` and return the state. An existing lab may only gain hosts."""
        earlier = None
        if self._state_file.exists():
            earlier = self._state()
            if earlier.spec == spec:
                machine.claim(self.directory)  # a reboot resets the sysctls
                return earlier
            _refuse_changes(earlier.spec, spec)
        state = _build_state(spec, earlier, emit)
        machine.claim(self.directory)
        keys.write(self._state_file, state.model_dump_json().encode())
        return state

    def _host(self, state: _State, name: str) -> Host:
        if name not in state.spec.hosts:
            raise LabError(f"lab {self.name} has no host {name}", hint=f"it has {', '.join(state.spec.hosts)}")
        directory, root, hardware = self.directory / "hosts" / name, state.roots[name], state.spec.hosts[name].vm
        if hardware is None:
            return container.Container(state.spec, name, directory, root)
        selected = state.accelerator_of(hardware)
        return virtual_machine.VirtualMachine(state.spec, name, directory, root, selected, hardware)

    def _prepare_hosts(self, spec: LabSpec, hosts: Sequence[Host]) -> None:
        """Prepare the hosts' disks and the user's SSH files."""
        private = self.directory / "id_ed25519"
        public = keys.ensure_key(private)
        _in_parallel(lambda host: host.prepare(public), hosts)
        self.user_dir.mkdir(parents=True, exist_ok=True)
        keys.write(self.identity_file, private.read_bytes(), mode=0o600)
        keys.write(self.known_hosts, keys.known_hosts(spec, {host.name: host.host_key() for host in hosts}).encode())
        keys.write(self.ssh_config, keys.ssh_config(spec, self.identity_file, self.known_hosts).encode())

    def _responding(self, spec: LabSpec, names: set[str], seconds: float) -> set[str]:
        """Return the hosts among `names` whose sshd responds within `seconds` (a fixed timeout if any is a VM)."""
        endpoints = [
            ssh_check.SshEndpoint(name, str(host.address), spec.ssh_port(name), host.jump, self.ssh_config)
            for name, host in spec.hosts.items()
            if name in names
        ]
        return ssh_check.responding(endpoints, timeout=_ssh_timeout(spec, names, seconds))


def _in_parallel(action: Callable[[Host], None], hosts: Iterable[Host]) -> None:
    """Run `action` on all hosts in parallel. The first error is raised after all have finished."""
    with ThreadPoolExecutor(_PARALLEL) as pool:
        list(pool.map(action, hosts))


def _ssh_timeout(spec: LabSpec, names: Iterable[str], seconds: float) -> float:
    """Return the SSH check timeout for these hosts: `seconds`, or a fixed timeout if any is a virtual machine."""
    return _VM_SECONDS if any(spec.hosts[name].vm is not None for name in names) else seconds


def _require_linux() -> None:
    if sys.platform != "linux":
        raise LabError("a lab needs Linux", hint="run it in a Linux virtual machine, or use hosts of your own")


def _build_state(spec: LabSpec, earlier: _State | None, emit: Sink) -> _State:
    """Return the lab's state for `spec`, building base root file systems for new hosts; existing hosts keep theirs."""
    cache = Path.home() / keys.CACHE
    roots = dict(earlier.roots) if earlier else {}
    wanted = {name: _root(spec, name) for name in spec.hosts if name not in roots}
    built = {root: base.ensure_root(cache, root[0], emit, root[1]) for root in dict.fromkeys(wanted.values())}
    roots |= {name: built[root] for name, root in wanted.items()}
    selected = earlier.accelerator if earlier else None
    vms = [name for name, host in spec.hosts.items() if host.vm and host.vm.arch == "amd64"]
    if selected is None and vms:
        selected = accelerator(virtual_machine.kernel(roots[vms[0]]))
    return _State(spec=spec, roots=roots, accelerator=selected)


def _root(spec: LabSpec, name: str) -> tuple[base.Recipe, str | None]:
    """Return the recipe and the Debian release for the base root file system of host `name`."""
    vm = spec.hosts[name].vm
    bare = container.recipe() if vm is None else virtual_machine.recipe(vm.arch)
    bare = replace(bare, packages=(*bare.packages, *spec.options.packages))
    return recipes.recipe(bare, spec.like(name)), spec.release(name)


def _refuse_changes(old: LabSpec, new: LabSpec) -> None:
    changed = [name for name, host in old.hosts.items() if new.hosts.get(name) != host]
    if changed or old.model_copy(update={"hosts": new.hosts}) != new:
        raise LabError(
            f"lab {old.name} already exists with a different specification"
            + (f": {', '.join(changed)} would be changed or removed" if changed else ""),
            hint=Advice("run {} first, or choose another name", f"lab down --name {old.name}"),
        )


def _console_tail(console: Path) -> str:
    try:
        return "\n".join(console.read_text(errors="replace").splitlines()[-_CONSOLE_LINES:])
    except FileNotFoundError:
        return ""
