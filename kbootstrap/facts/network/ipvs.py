"""The IPVS virtual server table of an LVS load balancer (director), as ipvsadm prints it."""

from dataclasses import dataclass, replace
from itertools import pairwise

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import sh

_METHODS = {"-g": "dr", "-m": "nat", "-i": "tunnel"}


@dataclass(frozen=True, slots=True)
class RealServer:
    """A backend of an IPVS virtual server. With weight 0 it gets no new connections."""

    address: str
    method: str
    weight: int


@dataclass(frozen=True, slots=True)
class VirtualServer:
    """An address and port (`198.18.0.100:6443`) whose connections IPVS forwards to real servers."""

    address: str
    scheduler: str
    persistence: int
    """Seconds; 0 for none."""
    servers: tuple[RealServer, ...] = ()


@dataclass(frozen=True, slots=True)
class VirtualServers(CommandFact[tuple[VirtualServer, ...]]):
    """The TCP virtual servers in the host's IPVS table; empty if there are none or IPVS is not available."""

    command = sh(t"ipvsadm --save --numeric")

    def value(self, output: bytes) -> tuple[VirtualServer, ...]:
        services: dict[str, VirtualServer] = {}
        servers: dict[str, list[RealServer]] = {}
        for line in output.decode(errors="replace").splitlines():
            words = line.split()
            options = dict(pairwise(words))
            if "-t" not in options:
                continue
            if words[0] == "-A":
                services[options["-t"]] = VirtualServer(options["-t"], options.get("-s", ""), int(options.get("-p", 0)))
            elif words[0] == "-a":
                method = next((name for flag, name in _METHODS.items() if flag in words), "")
                server = RealServer(options.get("-r", ""), method, int(options.get("-w", 1)))
                servers.setdefault(options["-t"], []).append(server)
        return tuple(replace(service, servers=tuple(servers.get(address, ()))) for address, service in services.items())
