"""Listening sockets, with the process and systemd unit of each."""

import re
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import sh

_SCRIPT = sh(t"""\
listening=$(ss -Hltunp)
printf '%s\\n' "$listening"
set -- /dev/null
for pid in $(printf '%s\\n' "$listening" | grep -o 'pid=[0-9]*' | cut -d= -f2 | sort -u); do
  set -- "$@" "/proc/$pid/cgroup"
done
grep -HE '^0::|:name=systemd:' "$@"
""")

_PROCESS = re.compile(r'\("([^"]*)",pid=(\d+)')
_CGROUP = re.compile(r"/proc/(\d+)/cgroup:[^:]*:[^:]*:(.*)")

PODS = "kubepods"
"""The placeholder unit name for a process in a pod."""


@dataclass(frozen=True, slots=True)
class Listener:
    """A listening TCP or UDP socket."""

    protocol: str
    """tcp or udp."""
    address: str
    port: int
    process: str
    """Empty when the kernel itself listens, as for VXLAN, or the process was just starting or exiting."""
    pid: int
    """0 if `process` is empty."""
    unit: str
    """The process's systemd unit; PODS for a process in a pod; empty if there is none."""


@dataclass(frozen=True, slots=True)
class Listeners(CommandFact[tuple[Listener, ...]]):
    """All listening sockets."""

    command = _SCRIPT

    def value(self, output: bytes) -> tuple[Listener, ...]:
        lines = output.decode(errors="replace").splitlines()
        units = {int(match[1]): _unit(match[2]) for line in lines if (match := _CGROUP.match(line))}
        rows = (line.split() for line in lines if line.startswith(("tcp", "udp")))
        return tuple(_parse_listener(row, units) for row in rows if len(row) >= 5)


def _parse_listener(fields: list[str], units: dict[int, str]) -> Listener:
    address, _, port = fields[4].rpartition(":")
    holders = ((name, int(pid)) for name, pid in _PROCESS.findall(" ".join(fields[6:])))
    name, pid = next((holder for holder in holders if holder[1] in units), ("", 0))  # the others have exited since
    return Listener(
        protocol=fields[0],
        address=address.partition("%")[0].strip("[]"),
        port=int(port) if port.isdigit() else 0,
        process=name,
        pid=pid,
        unit=units.get(pid, ""),
    )


def _unit(cgroup: str) -> str:
    parts = cgroup.removesuffix(" (deleted)").split("/")  # a zombie can outlive its cgroup
    if any(part.startswith(PODS) for part in parts):
        return PODS
    return next((part for part in reversed(parts) if part.endswith((".service", ".scope", ".socket"))), "")
