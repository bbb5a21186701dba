"""The output of a simulated worker for the tests of `verify`: from its own files, or else from a recording."""

import re
import shlex
from collections.abc import Callable, Mapping
from pathlib import PurePosixPath

from benchmarks.simulated.machine import Machine
from benchmarks.simulated.recorded import from_host
from kbootstrap.facts.system.paths import ABSENT
from kbootstrap.verify.layout import ANYWHERE, ports


def tested(machine: Machine, command: str) -> bytes:
    """The output of a test's command; empty for an unknown command."""
    own = next((answer for begins, answer in _OWN.items() if command.startswith(begins)), None)
    return ((own and own(machine, command)) or from_host(command)).encode()


def _file(machine: Machine, command: str) -> str:
    return machine.text(command.rsplit(maxsplit=1)[-1])


def _stat(machine: Machine, command: str) -> str:
    """The owner or the mode, as testinfra's File reads them."""
    *_, field, path = shlex.split(command)
    stat = machine.files.get(path)
    return {"%U": stat.owner, "%a": f"{stat.mode:o}"}.get(field, "") if stat else ""


def _real_path(machine: Machine, command: str) -> str:
    link = PurePosixPath(command.rsplit(maxsplit=1)[-1])
    return str(link.parent / machine.files.get(str(link), ABSENT).target)


def _units(machine: Machine, command: str) -> str:
    running = (unit for unit in command.split() if {unit, f"{unit}.service"} & machine.units.keys())
    return "\n\n".join(f"Id={unit}\nActiveState=active\nUnitFileState=enabled" for unit in running)


def _names(machine: Machine, command: str) -> str:
    names = re.findall(r"\b(?:cp|w)\d+", command)
    return "".join(f"{name} {machine.cluster.host(name).address}\n" for name in names)


def _sockets(machine: Machine, _command: str) -> str:
    wanted = ports(machine.cluster, machine.host)
    lines = (f"LISTEN 0 128 {address}:{port.number} *:*\n" for port in wanted for address in port.addresses)
    return "".join(lines).replace(ANYWHERE, "*")


_OWN: Mapping[str, Callable[[Machine, str], str]] = {
    "cat -- /run/flannel/": lambda machine, _: f"FLANNEL_SUBNET={machine.api.ranges[0]}",
    "cat ": _file,
    "dpkg-query ": lambda _machine, _command: "install ok installed",
    "grep ": _file,
    "stat ": _stat,
    "realpath ": _real_path,
    "systemctl show": _units,
    "for name in": _names,
    "ss ": _sockets,
}
"""The handlers, by command prefix."""
