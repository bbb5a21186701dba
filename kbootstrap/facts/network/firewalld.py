"""The zones and policies of firewalld, the firewall of the RHEL family."""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from ipaddress import IPv4Network, IPv6Network, ip_network
from typing import Literal

from kbootstrap.facts.fact import CommandFact, Facts
from kbootstrap.facts.network.firewall import Firewall, Rule, port_ranges
from kbootstrap.model.reference.openings import ANYWHERE, INPUT, PODS
from kbootstrap.model.reference.ports import IP_PROTOCOLS
from kbootstrap.model.values.families import IpNetwork
from kbootstrap.shell import Script, sh

IS_RUNNING = sh(t"command -v firewall-cmd >/dev/null && systemctl is-active --quiet firewalld.service")

Settings = Mapping[str, frozenset[str]]
"""The settings of a zone or policy, by the names that firewall-cmd prints. Empty ones are omitted."""
RICH_RULES = "rich rules"
_NONE = frozenset[str]()


@dataclass(frozen=True, slots=True)
class FirewalldObjects(CommandFact[Mapping[str, Settings] | None]):
    """All zones or policies by name; None if firewalld is not running, and empty if it does not respond."""

    concurrent = True

    kind: Literal["zones", "policies"]
    permanent: bool = False

    @property
    def command(self) -> Script:
        permanent = sh(t" --permanent") if self.permanent else Script()
        return sh(t"{IS_RUNNING} || exit 0\necho\nfirewall-cmd{permanent} --list-all-{self.kind}")

    def value(self, output: bytes) -> Mapping[str, Settings] | None:
        if not output:
            return None
        sections = {}
        for name, body in re.findall(r"^(\S+).*\n((?:[ \t].*\n)+)", output.decode(errors="replace"), re.MULTILINE):
            rows = re.findall(r"^  ([^:\n]+):(.*)\n((?:\t.*\n)*)", body, re.MULTILINE)
            values = {
                key: frozenset((*words.split(), *map(str.strip, lines.splitlines()))) for key, words, lines in rows
            }
            sections[name] = {key: value for key, value in values.items() if value}
        return sections


ZONES, POLICIES = FirewalldObjects("zones"), FirewalldObjects("policies")
PERMANENT = (replace(ZONES, permanent=True), replace(POLICIES, permanent=True))


@dataclass(frozen=True, slots=True)
class Definitions:
    """firewalld.conf, and the elements of each service: `port`, `protocol` and `include`, with their attributes."""

    options: Mapping[str, str]
    services: Mapping[str, tuple[tuple[str, Mapping[str, str]], ...]]


@dataclass(frozen=True, slots=True)
class FirewalldFiles(CommandFact[Definitions]):
    """firewalld's options and services. Read from its files, because firewall-cmd needs a call for each service."""

    command = sh(t"""\
{IS_RUNNING} || exit 0
grep '^[A-Za-z]*=' /etc/firewalld/firewalld.conf
grep -HoE '<(port|protocol|include) [^>]*' /usr/lib/firewalld/services/*.xml /etc/firewalld/services/*.xml
""")

    def value(self, output: bytes) -> Definitions:
        text = output.decode(errors="replace")
        files: dict[tuple[str, str], list[tuple[str, Mapping[str, str]]]] = {}
        for directory, name, tag, rest in re.findall(r"^(/.*)/(.*)\.xml:<(\w+) (.*)", text, re.MULTILINE):
            files.setdefault((directory, name), []).append((tag, dict(re.findall(r"""(\w+)=["'](.*?)["']""", rest))))
        options = dict(re.findall(r"^(\w+)=(\S*)", text, re.MULTILINE))
        return Definitions(options, {name: tuple(elements) for (_, name), elements in files.items()})


def unsaved_objects(facts: Facts) -> list[str]:
    """Return the user's zones and policies that a reload would change. Interfaces are bound at runtime, and ignored."""
    changed = []
    for runtime, permanent in zip((ZONES, POLICIES), PERMANENT, strict=True):
        now, saved = facts[runtime] or {}, facts[permanent] or {}
        for name in sorted({*now, *saved} - {INPUT, PODS}):
            if {**now.get(name, {}), "interfaces": _NONE} != {**saved.get(name, {}), "interfaces": _NONE}:
                changed.append(name)
    return changed


def skips_policies(facts: Facts, bridge: str, pods: IpNetwork) -> bool:
    """Whether policies miss pod traffic. firewalld 2 applies none between two interfaces that are bound to no zone."""
    zones = (facts[ZONES] or {}).values()
    sources = (_cidr(source) for zone in zones for source in zone.get("sources", ()))
    is_bound = any(cidr is not None and pods[0] in cidr and pods[-1] in cidr for cidr in sources)
    is_bound = is_bound or any(bridge in zone.get("interfaces", ()) for zone in zones)
    return not is_bound and any("ingress-priority" in zone for zone in zones)  # a setting since 2.0


def inbound_rules(facts: Facts, interface: str, bridge: str, pods: IPv4Network) -> Firewall | None:
    """Return the user's rules for traffic that arrives on `interface`, or from `pods` on `bridge`; None if not running.

    What cannot be evaluated, such as an IP set, is assumed to match if it accepts and not to match if it rejects.
    """
    if (zones := facts[ZONES]) is None:
        return None
    files = facts[FirewalldFiles()]
    policies = [policy for name, policy in (facts[POLICIES] or {}).items() if name not in (INPUT, PODS)]
    default = zones.get(files.options.get("DefaultZone", "public"), {})
    by_interface = {name: zone for zone in zones.values() for name in zone.get("interfaces", ())}
    by_source = [(_network(source), zone) for zone in zones.values() for source in sorted(zone.get("sources", ()))]
    by_source.append((pods, by_interface.get(bridge, default)))
    rules = []
    for policy in policies:
        if "HOST" in policy.get("egress-zones", ()):
            everyone = "ANY" in policy.get("ingress-zones", ())
            rules += [rule for rule in _rules(policy, files) if rule.accepts or everyone]
    for source, zone in by_source:
        own = [*_rules(zone, files), Rule(accepts=False, is_default=True)]
        if source is None:
            rules += [rule for rule in own if rule.accepts]
        else:
            narrowed = ((rule, max(rule.source, source, key=lambda cidr: cidr.prefixlen)) for rule in own)
            rules += [replace(rule, source=both) for rule, both in narrowed if rule.source.overlaps(source)]
    rules += _rules(by_interface.get(interface, default), files)
    pod_zone = next(zone for source, zone in by_source if source is not None and pods.subnet_of(source))
    forwarding = (
        rule for policy in policies if "ANY" in policy.get("egress-zones", ()) for rule in _rules(policy, files)
    )
    is_forwarded = "ACCEPT" in pod_zone.get("target", ()) or any(rule.accepts for rule in forwarding)
    return Firewall(accepts=False, rules=tuple(rules), forwards_pods=is_forwarded)


def _rules(settings: Settings, files: Definitions) -> Iterator[Rule]:
    """Yield the rules of a zone or policy in firewalld's order, and its target if that is ACCEPT."""
    rich = sorted(pair for text in settings.get(RICH_RULES, ()) for pair in _rich_rule(text, files))
    yield from (rule for priority, _, _, rules in rich if priority <= 0 for rule in rules)
    ports = (port.partition("/") for port in settings.get("ports", ()))
    yield from _accepted((("port", {"port": port, "protocol": protocol}) for port, _, protocol in ports), files)
    yield from _accepted((("protocol", {"value": name}) for name in settings.get("protocols", ())), files)
    yield from _accepted((("include", {"service": name}) for name in settings.get("services", ())), files)
    yield from (rule for priority, _, _, rules in rich if priority > 0 for rule in rules)
    if "ACCEPT" in settings.get("target", ()):
        yield Rule(accepts=True)


def _rich_rule(text: str, files: Definitions) -> Iterator[tuple[int, bool, str, list[Rule]]]:
    """Yield a rich rule's sort key and its rules, unless it does not decide on IPv4 connections."""
    action = re.search(r" (accept|reject|drop)\b", re.sub(r'".*?"', "", text))
    if action is None or re.search(r'family="ipv6"| (icmp-type|source-port) ', text):
        return
    accepts, address = action[1] == "accept", re.search(r' source \w+="(.*?)"', text)
    source = _network(address[1]) if address else ANYWHERE
    if not accepts and (source is None or re.search(" (NOT|destination) ", text)):
        return
    rules: Iterable[Rule] = [Rule(accepts)]
    if element := re.search(r' (port|protocol|service) ((?:\w+=".*?" ?)+)', text):
        rules = _accepted([(element[1], dict(re.findall(r'(\w+)="(.*?)"', element[2])))], files)
    priority = int(match[1]) if (match := re.search(r' priority="(-?\d+)"', text)) else 0
    yield priority, accepts, text, [replace(rule, accepts=accepts, source=source or ANYWHERE) for rule in rules]


def _accepted(
    elements: Iterable[tuple[str, Mapping[str, str]]], files: Definitions, visited: tuple[str, ...] = ()
) -> Iterator[Rule]:
    """Yield a rule for each port and protocol among the elements, and in the services that they name."""
    for tag, attributes in elements:
        protocol = attributes.get("protocol") or attributes.get("value", "")
        protocol, ports = IP_PROTOCOLS.get(protocol, protocol), attributes.get("port", "")
        if tag in ("port", "protocol"):
            if protocol and (not ports or port_ranges(ports)):
                yield Rule(accepts=True, protocol=protocol, ports=port_ranges(ports))
        elif (name := attributes.get("service") or attributes.get("name", "")) not in visited:
            yield from _accepted(files.services.get(name, ()), files, (*visited, name))


def _cidr(source: str) -> IpNetwork | None:
    """Parse a source. None for an IP set or a MAC address."""
    try:
        return ip_network(source, strict=False)
    except ValueError:
        return None


def _network(source: str) -> IPv4Network | None:
    """Parse a source for IPv4 rules: an IPv6 source becomes a CIDR that no host is in."""
    cidr = _cidr(source)
    return IPv4Network("0.0.0.0/32") if isinstance(cidr, IPv6Network) else cidr
