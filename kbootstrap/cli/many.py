"""The status of many hosts, on one screen: who is well is counted, and the others are named."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from rich.markup import escape

from kbootstrap.cli.marks import BAD, GOOD, UNKNOWN
from kbootstrap.cli.words import counted
from kbootstrap.grouping import MOST_LINES, grouped, named

if TYPE_CHECKING:
    from kbootstrap.facts.nodes import NodeState
    from kbootstrap.workflows.status.status import Status
    from kbootstrap.workflows.status.trouble import Trouble


def are_many(found: "Status") -> bool:
    """Whether a line for each host would be too long to read."""
    return len(found.hosts) > MOST_LINES


def node_state(found: "Status", node: "NodeState") -> tuple[str, str]:
    """The mark of a node, and its state in a word."""
    state = "Ready" if node.ready == "True" else "NotReady" if node.ready == "False" else "silent"
    return UNKNOWN if node.name in found.unreachable else GOOD if node.ready == "True" else BAD, state


def nodes(found: "Status", known: Sequence["NodeState"]) -> Iterator[str]:
    """A line for the well nodes of each role and version, and one for all others of the same state."""
    leading = {part.host for part in found.parts}
    well: Counter[tuple[str, str]] = Counter()
    others: dict[tuple[str, str], list[str]] = {}
    for node in known:
        mark, state = node_state(found, node)
        if mark == GOOD and node.schedulable:
            well["control-plane node" if node.name in leading else "worker", node.version] += 1
        else:
            others.setdefault((mark, state if node.schedulable else f"{state}, cordoned"), []).append(node.name)
    for (role, version), count in well.items():
        yield f"{GOOD} {counted(count, role)} Ready, {escape(version)}"
    if found.missing_nodes:
        others[BAD, "missing"] = list(found.missing_nodes)
    for (mark, state), names in others.items():
        yield f"{mark} {state}: {escape(named(names))}"


def unreachable(found: "Status") -> Iterator[str]:
    """A line for each reason."""
    for why, names in grouped(found.unreachable, lambda host: found.unreachable[host].why).items():
        yield f"{BAD} {escape(named(names))}: {escape(why)}"


def together(wrong: "Iterable[Trouble]", hosts: Collection[str]) -> "list[Trouble]":
    """The same trouble of several hosts once; HOST stands for the name of each."""
    known = set(hosts)

    def without_host(trouble: "Trouble") -> tuple[str, str, str]:
        if trouble.where not in known:
            return trouble.where, trouble.what, trouble.next
        name = re.compile(rf"(?<![\w.-]){re.escape(trouble.where)}(?![\w.-])")
        return "", name.sub("HOST", trouble.what), name.sub("HOST", trouble.next)

    return [
        same[0]
        if len(same) == 1
        else replace(same[0], where=named(trouble.where for trouble in same), what=what, next=next_)
        for (_, what, next_), same in grouped(wrong, without_host).items()
    ]
