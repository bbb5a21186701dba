"""A host firewall's inbound rules, in a form that ufw and firewalld share, and what they do to a packet."""

from dataclasses import dataclass
from ipaddress import IPv4Network

from kbootstrap.model.reference.openings import ANYWHERE


@dataclass(frozen=True, slots=True)
class Packet:
    """A packet that opens a connection to the host; `port` is 0 for protocols without ports."""

    source: IPv4Network
    protocol: str
    port: int


@dataclass(frozen=True, slots=True)
class Rule:
    """An inbound firewall rule. Empty fields match all packets."""

    accepts: bool
    source: IPv4Network = ANYWHERE
    protocol: str = ""
    ports: tuple[tuple[int, int], ...] = ()
    is_default: bool = False
    """Whether the rule stands for the default policy of its source, as the target of a firewalld zone does."""

    def matches(self, packet: Packet) -> bool:
        return (
            packet.source.subnet_of(self.source)
            and self.protocol in ("", packet.protocol)
            and (not self.ports or any(first <= packet.port <= last for first, last in self.ports))
        )


@dataclass(frozen=True, slots=True)
class Firewall:
    """A host's inbound firewall rules, in order. The first match decides; `accepts` is the default policy."""

    accepts: bool
    rules: tuple[Rule, ...] = ()
    forwards_pods: bool = True
    """Whether pod traffic is forwarded. With ufw, flannel's steps see to that."""

    def blocks(self, packet: Packet) -> bool:
        """Whether the firewall drops or rejects the packet."""
        return not next((rule.accepts for rule in self.rules if rule.matches(packet)), self.accepts)

    def denies(self, packet: Packet) -> bool:
        """Whether a rule rejects the packet, rather than a default, which kbootstrap's rules would precede."""
        rule = next((rule for rule in self.rules if rule.matches(packet)), None)
        return rule is not None and not rule.accepts and not rule.is_default


def port_ranges(text: str) -> tuple[tuple[int, int], ...]:
    """Parse ports such as `80,2379:2380` or `30000-32767`. Named ports are skipped."""
    ranges = (part.replace(":", "-").partition("-") for part in text.split(","))
    return tuple((int(first), int(last or first)) for first, _, last in ranges if (first + last).isdecimal())
