"""kbootstrap's rules in firewalld: two policies with rich rules, which apply to all zones and change none.

A zone for the cluster's addresses would take all their traffic, and close the user's services to them. firewalld is
reloaded only to learn of the policies; from then on, their rules change at runtime.
"""

from collections.abc import Collection, Iterator
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.firewalld import IS_RUNNING, POLICIES, RICH_RULES
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.reference.openings import ANYWHERE, INPUT, PODS, Opening
from kbootstrap.shell import joined, sh
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change

DIRECTORY = PurePosixPath("/etc/firewalld/policies")
PRIORITY = 30000
"""A positive priority puts a policy after the rules of the zones, and before their targets (firewalld.policies(5))."""

_EGRESS = {INPUT: "HOST", PODS: "ANY"}
_FILES = {name: DIRECTORY / f"{name}.xml" for name in _EGRESS}
_CONFIG = PathState(DIRECTORY.with_name("firewalld.conf"))
FACTS: tuple[Fact[Any], ...] = (_CONFIG, *map(PathState, _FILES.values()), POLICIES)

_RELOAD = sh(t"""\
bound=$(firewall-cmd --get-active-zones)
before=$(iptables-save 2>/dev/null) || before=
before6=$(ip6tables-save 2>/dev/null) || before6=
firewall-cmd --reload >/dev/null
count() {{ grep -c '^-A' || :; }}
restore() {{
  if [ "$($1-save 2>/dev/null | count)" -lt "$(printf '%s\\n' "$2" | count)" ] &&
    ! grep -q '^FirewallBackend=iptables' {_CONFIG.path}; then printf '%s\\n' "$2" | $1-restore -w; fi
}}
restore iptables "$before"
restore ip6tables "$before6"
set -f
echo "$bound" | awk '/^[^ ]/ {{ zone = $1 }} $1 == "interfaces:" {{ for (i = 2; i <= NF; i++) print zone, $i }}' |
  while read -r zone name; do
    [ "$(firewall-cmd --get-zone-of-interface="$name" 2>/dev/null)" = "$zone" ] ||
      firewall-cmd --zone="$zone" --change-interface="$name" >/dev/null
  done
set +f""")
"""Reloads firewalld, and restores what that drops: the zones of interfaces that were bound at runtime and, before
version 2.0, all iptables rules, such as those of hostPorts."""

REMOVE = sh(t"""\
if {IS_RUNNING}; then
  for policy in $(firewall-cmd --get-policies); do
    case $policy in {INPUT} | {PODS}) ;; *) continue ;; esac
    firewall-cmd --policy="$policy" --list-rich-rules | sed -n 's/^rule /--remove-rich-rule=&/p' |
      xargs -r -d '\\n' firewall-cmd --policy="$policy" >/dev/null
    firewall-cmd --policy="$policy" --remove-ingress-zone=ANY >/dev/null 2>&1
  done
fi
rm -f {joined((sh(t"{path} {path}.old") for path in _FILES.values()), " ")}""")
"""Shell that deletes the policies. firewalld lists them until its next reload, empty and inactive."""


def needs_reload(facts: Facts) -> bool:
    """Whether firewalld runs without the policies, or with policies of which more than the rich rules were edited."""
    if (policies := facts[POLICIES]) is None:
        return False
    for name, egress in _EGRESS.items():
        wanted = {"priority": str(PRIORITY), "target": "CONTINUE", "ingress-zones": "ANY", "egress-zones": egress}
        wanted |= dict.fromkeys(("services", "ports", "protocols", "source-ports", "forward-ports"), "")
        if any(" ".join(policies.get(name, {}).get(key, ())) != value for key, value in wanted.items()):
            return True
    return False


def changes(facts: Facts, wanted: Collection[Opening], loaded: Collection[Opening] | None) -> Iterator[Change | None]:
    """Yield the changes that save the rules if firewalld is installed, and load them if it is running.

    `loaded` is what an earlier change of the plan loads, if there is one.
    """
    if not facts[_CONFIG].exists and facts[POLICIES] is None:
        return
    for name, path in _FILES.items():
        yield File(path, _policy(name, wanted).encode()).diff(facts, frozenset() if loaded is None else {path})
    if (policies := facts[POLICIES]) is None:
        return
    if loaded is None and needs_reload(facts):
        yield Change("reload firewalld", _RELOAD, "")
        return
    for name in _EGRESS:
        now = policies[name].get(RICH_RULES, frozenset()) if loaded is None else _rich_rules(name, loaded)
        rules = _rich_rules(name, wanted)
        for verb, differing in (("add", rules - now), ("remove", now - rules)):
            if differing:
                options = joined((sh(t"--{verb}-rich-rule={rule}") for rule in sorted(differing)), " ")
                title = f"{verb} {len(differing)} of the running rules of firewalld's policy {name}"
                yield Change(title, sh(t"firewall-cmd --policy={name} {options} >/dev/null"), "")


def _policy(name: str, openings: Collection[Opening]) -> str:
    rules = (
        f"<{_rule(opening)}>{''.join(f'<{element}/>' for element in _elements(opening))}</rule>"
        for opening in sorted(openings)
        if opening.chain == name
    )
    lines = (
        "<description>Managed by kbootstrap: `kbootstrap up` reverts changes.</description>",
        '<ingress-zone name="ANY"/>',
        f'<egress-zone name="{_EGRESS[name]}"/>',
        *rules,
    )
    head = f'<?xml version="1.0" encoding="utf-8"?>\n<policy priority="{PRIORITY}" target="CONTINUE">\n'
    return head + "".join(f"  {line}\n" for line in lines) + "</policy>\n"


def _rich_rules(name: str, openings: Collection[Opening]) -> frozenset[str]:
    return frozenset(" ".join((_rule(opening), *_elements(opening))) for opening in openings if opening.chain == name)


def _rule(opening: Opening) -> str:
    return f'rule family="ipv{opening.source.version}"'


def _elements(opening: Opening) -> Iterator[str]:
    """Yield the parts of a rich rule, which are spelled alike in XML and on the command line."""
    if opening.source.prefixlen:
        yield f'source address="{opening.source}"'
    if opening.destination != ANYWHERE:
        yield f'destination address="{opening.destination}"'
    if opening.ports:
        yield f'port port="{opening.ports}" protocol="{opening.protocol}"'
    elif opening.protocol:
        yield f'protocol value="{opening.protocol}"'
    yield "accept"
