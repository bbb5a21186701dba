"""Shell completion of values. It never fails: a traceback would end up in the user's command line."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from pathlib import Path

import typer

from kbootstrap.errors import KbootstrapError

ROLES = ("control-plane", "etcd", "load-balancer", "worker")
"""The values of `model.cluster.Role`, whose import takes longer than a completion should."""


def among(names: Iterable[str]) -> Callable[[str], list[str]]:
    """Return a function that completes one of these names."""
    return lambda incomplete: [name for name in names if name.startswith(incomplete)]


def hosts(context: typer.Context, incomplete: str) -> list[str]:
    """Complete a host's name from the inventory, which need not be valid."""
    return among(_host_names(context))(incomplete)


def selectors(context: typer.Context, incomplete: str) -> list[str]:
    """Complete the name of a host or a role."""
    return among((*_host_names(context), *ROLES))(incomplete)


def drills(incomplete: str) -> list[str]:
    """Complete a drill's name."""
    from kbootstrap.drills.catalogue import DRILLS

    return among(drill.name for drill in DRILLS)(incomplete)


def _host_names(context: typer.Context) -> list[str]:
    """Return the names of the inventory's hosts; none if it cannot be read."""
    from kbootstrap.model.yaml.document import read_document

    with suppress(KbootstrapError, LookupError, TypeError, ValueError):
        value = read_document(Path(context.params.get("inventory") or "inventory.yml")).value
        return [str(name) for name in dict(value["hosts"])]
    return []
