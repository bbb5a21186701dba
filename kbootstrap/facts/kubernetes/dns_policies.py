"""The network policies that depend on CoreDNS's former port."""

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact
from kbootstrap.model.sections.dns import FORMER_PORT, PORT


@dataclass(frozen=True, slots=True)
class FormerPortPolicies(CommandFact[tuple[str, ...] | None]):
    """The policies with a rule for port 1053 but not for 53, as `KIND NAMESPACE/NAME`; None if they cannot be listed.

    Those of network plugins count too, such as CiliumNetworkPolicy. `kubectl` is the command with its options.
    """

    concurrent = True

    kubectl: str

    @property
    def command(self) -> str:
        # An aggregated API that is down makes `api-resources` fail after it has listed the others.
        kinds = f"{self.kubectl} api-resources --verbs=list --output=name | grep '^[a-z]*networkpolicies\\.'"
        return f'kinds=$({kinds}) && {self.kubectl} get "$(echo $kinds | tr " " ,)" --all-namespaces --output=json'

    def value(self, output: bytes) -> tuple[str, ...] | None:
        try:
            policies = json.loads(output)["items"]
        except (ValueError, LookupError):
            return None
        return tuple(
            f"{policy['kind']} {policy['metadata'].get('namespace', '')}/{policy['metadata']['name']}".replace(
                " /", " "
            )
            for policy in policies
            if any(_covers(ports, FORMER_PORT) and not _covers(ports, PORT) for ports in _port_lists(policy))
        )


def _port_lists(value: object) -> Iterator[list[object]]:
    """Yield each list named `ports`, at any depth."""
    if isinstance(value, Mapping):
        yield from [value["ports"]] if isinstance(value.get("ports"), list) else ()
        value = list(value.values())
    for inner in value if isinstance(value, list) else ():
        yield from _port_lists(inner)


def _covers(ports: list[object], number: int) -> bool:
    """Whether a list has a port, as a number, a range `FIRST:LAST`, or a mapping with `port` and maybe `endPort`."""
    for entry in ports:
        if isinstance(entry, Mapping):
            inner = entry.get("portNumber", entry)  # as in AdminNetworkPolicy
            first, last = str(inner.get("port")), str(inner.get("endPort") or "")
        else:
            first, _, last = str(entry).partition(":")
        if f"{first}{last}".isdecimal() and int(first) <= number <= int(last or first):
            return True
    return False
