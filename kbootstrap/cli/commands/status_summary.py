"""One-screen status for large clusters: healthy hosts are counted, the rest are listed by name."""

import re
from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import replace

from rich.markup import escape

from kbootstrap.cli.terminal.formatting import BAD, GOOD, UNKNOWN, pluralize
from kbootstrap.errors import Problem
from kbootstrap.grouping import MOST_LINES, grouped, named
lazy from kbootstrap.facts.kubernetes.nodes import NodeState
lazy from kbootstrap.health.status.status import Status


def is_large(status: Status) -> bool:
    """Whether the cluster has too many hosts for `status` to show a line for each."""
    return len(all_hosts(status)) > MOST_LINES


def all_hosts(status: Status) -> set[str]:
    """Return the hosts of the inventory, and the nodes that are not in it."""
    return {*status.hosts.names, *status.nodes.foreign}


def node_state(status: Status, node: NodeState) -> tuple[str, str]:
    """Return a node's status symbol and its state as one word."""
    state = "Ready" if node.ready == "True" else "NotReady" if node.ready == "False" else "Unknown"
    return UNKNOWN if node.name in status.hosts.unreachable else GOOD if node.ready == "True" else BAD, state


def nodes(status: Status, known: Sequence[NodeState]) -> Iterator[str]:
    """Yield one line per role and version for healthy nodes, and one line per state for the rest."""
    control_planes = {part.host for part in status.units.daemons}
    healthy: Counter[tuple[str, str]] = Counter()
    others: dict[tuple[str, str], list[str]] = {}
    for node in known:
        symbol, state = node_state(status, node)
        if symbol == GOOD and node.schedulable:
            healthy["control-plane node" if node.name in control_planes else "worker", node.version] += 1
        else:
            others.setdefault((symbol, state if node.schedulable else f"{state}, cordoned"), []).append(node.name)
    for (role, version), count in healthy.items():
        yield f"{GOOD} {pluralize(count, role)} Ready, {escape(version)}"
    if status.nodes.missing:
        others[BAD, "missing"] = list(status.nodes.missing)
    for (symbol, state), names in others.items():
        yield f"{symbol} {state}: {escape(named(names))}"


def unreachable(status: Status) -> Iterator[str]:
    """Yield the unreachable hosts, one line per reason."""
    for reason, names in grouped(status.hosts.unreachable, lambda host: status.hosts.unreachable[host].reason).items():
        yield f"{BAD} {escape(named(names))}: {escape(reason)}"


def merge_problems(problems: Iterable[Problem], hosts: Collection[str]) -> list[Problem]:
    """Merge identical problems across hosts, with HOST in place of each host's name."""
    known = set(hosts)

    def without_host(problem: Problem) -> tuple[str, str, str]:
        if problem.where not in known:
            return problem.where, problem.message, problem.hint or ""
        name = re.compile(rf"(?<![\w.-]){re.escape(problem.where)}(?![\w.-])")
        hint = problem.hint or ""
        shared = [word for word in next(iter(problem.commands), ()) if word in known]
        if len(shared) > 1:  # lost hosts are repaired together
            hint = hint.replace(", ".join(shared), "each").replace(" ".join(shared), "HOST…")
        else:
            hint = name.sub("HOST", hint)
        return "", name.sub("HOST", problem.message), hint

    return [
        same[0]
        if len(same) == 1
        else replace(same[0], where=named(problem.where for problem in same), message=what, hint=next_)
        for (_, what, next_), same in grouped(problems, without_host).items()
    ]
