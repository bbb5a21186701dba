"""Parsers for the output of commands on hosts, as pure functions."""

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.verify.layout import ANYWHERE

_WILDCARDS = frozenset(("*", "0.0.0.0", "[::]", "::", ""))  # noqa: S104 - read, not bound


@dataclass(frozen=True, slots=True)
class Listener:
    """A listening TCP socket and the name of its process."""

    address: str
    port: int
    program: str


def listeners(text: str) -> list[Listener]:
    """Parse the output of `ss --no-header --listening --tcp --numeric --processes`."""
    sockets = []
    for line in text.splitlines():
        fields = line.split()
        if len(fields) < 5:
            continue
        address, _, port = fields[3].rpartition(":")
        address = address.partition("%")[0]
        program = fields[5].partition('(("')[2].partition('"')[0] if len(fields) > 5 else ""
        address = ANYWHERE if address in _WILDCARDS else address.strip("[]").removeprefix("::ffff:")
        sockets.append(Listener(address, int(port), program))
    return sockets


def is_loopback(address: str) -> bool:
    return address.startswith("127.") or address == "::1"


def flags(cmdline: str) -> dict[str, str]:
    """The flags in a /proc/PID/cmdline; the last one wins, as with the daemons."""
    words = cmdline.split("\0")[1:]
    pairs = (word.lstrip("-").partition("=") for word in words if word.startswith("--"))
    return {name: value for name, _, value in pairs if name}


def ipvs_service(text: str, service: str) -> tuple[str, dict[str, str]]:
    """Parse a TCP service from `ipvsadm --save --numeric`: scheduler options and each real server's flag and weight."""
    scheduler, servers = "", {}
    for words in (line.split() for line in text.splitlines()):
        if words[:3] == ["-A", "-t", service]:
            scheduler = " ".join(words[3:])
        elif words[:4] == ["-a", "-t", service, "-r"]:
            flag = next((word for word in words if word in ("-g", "-i", "-m")), "")
            servers[words[4]] = f"{flag} {words[words.index('-w') + 1]}"
    return scheduler, servers


def differing(values: Mapping[str, str]) -> dict[str, str]:
    """The entries whose value is not the most frequent one; empty if all agree."""
    counted = sorted(values.values(), key=Counter(values.values()).__getitem__)
    return {key: value for key, value in values.items() if value != counted[-1]}
