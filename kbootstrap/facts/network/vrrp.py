"""VRRP: the routers that a host hears, its configured virtual IP, and the state of its keepalived.

Router IDs must be unique: two routers with the same ID take over each other's address.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.resources import source
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

LISTEN_SECONDS = 3
"""Routers advertise once a second by default (RFC 5798); kbootstrap's advertise four times a second."""

_LISTEN = source(__package__, "vrrp.pl")


@dataclass(frozen=True, slots=True)
class Advert:
    """A VRRP advertisement from a router."""

    source: IPv4Address
    router_id: int


@dataclass(frozen=True, slots=True)
class VrrpAdverts(CommandFact[tuple[Advert, ...]]):
    """The VRRP advertisements, multicast or unicast, received within three seconds on the interface with `address`."""

    concurrent = True

    address: IPv4Address

    @property
    def command(self) -> Script:
        return sh(t"perl -e {_LISTEN} {self.address} {LISTEN_SECONDS}")

    def value(self, output: bytes) -> tuple[Advert, ...]:
        rows = (line.split() for line in output.decode(errors="replace").splitlines())
        return tuple(Advert(IPv4Address(row[0]), int(row[1])) for row in rows if len(row) == 2)


@dataclass(frozen=True, slots=True)
class VirtualAddress(CommandFact[IPv4Address | None]):
    """The virtual IP of an `instance` in keepalived's `config`; None if there is none."""

    config: PurePosixPath
    instance: str

    @property
    def command(self) -> Script:
        return sh(t"sed -n '/^vrrp_instance {self.instance} /,/^}}/s/^ *\\([0-9.]*\\)\\/32.*/\\1/p' {self.config}")

    def value(self, output: bytes) -> IPv4Address | None:
        text = output.decode().strip()
        return IPv4Address(text) if text else None


@dataclass(frozen=True, slots=True)
class VrrpStatus:
    """What a running keepalived reports about itself."""

    states: Mapping[str, str]
    """MASTER, BACKUP, FAULT or INIT, by the name of the VRRP instance."""
    failing_scripts: tuple[str, ...]
    """Names of the tracked checks that fail. In FAULT without any, the interface is down or keepalived is stuck."""


@dataclass(frozen=True, slots=True)
class VrrpStates(CommandFact[VrrpStatus | None]):
    """The status of the keepalived in `unit`; None when it does not run or does not respond within two seconds.

    On SIGUSR1 keepalived dumps its state into its /tmp, which is private to the unit (keepalived(8), "Signals").
    """

    concurrent = True

    unit: str

    @property
    def command(self) -> Script:
        return sh(t"""\
eval "$(systemctl show --property=ActiveState,MainPID {self.unit})"
[ "$ActiveState" = active ] && [ "$MainPID" -gt 0 ] || exit 0
dump=/proc/$MainPID/root/tmp/keepalived.data
rm -f "$dump" && kill -USR1 "$MainPID" || exit 0
tries=$(( {scaled(2)} * 50 ))
until grep -qF '< Interfaces >' "$dump"; do  # the section after those that are read
  [ $((tries -= 1)) -gt 0 ] || exit 0
  sleep 0.02
done
grep -E '^ (VRRP Instance|VRRP Script|Track file) = |^   (State|Status) = ' "$dump\"""")

    def value(self, output: bytes) -> VrrpStatus | None:
        text = output.decode(errors="replace")
        states = dict(re.findall(r"VRRP Instance = (\S+)\n +State = (\w+)", text))
        failing = re.findall(r"(?:VRRP Script|Track file) = (\S+)\n +Status = (?:BAD|1)", text)  # scripts up to 0.6
        return VrrpStatus(states, tuple(failing)) if states else None
