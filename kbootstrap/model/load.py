"""Loading an inventory: from a path to a Cluster, or to a list of all its problems."""

import os
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.events import Note, Sink, ignore
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.inventory import Inventory
from kbootstrap.model.resolve import Surroundings, resolve, route_jumps
from kbootstrap.model.validation.consistency import findings
from kbootstrap.model.validation.finding import Finding
from kbootstrap.model.validation.local_checks import local_findings, repository_findings
from kbootstrap.model.validation.schema_errors import explain
from kbootstrap.model.validation.text_checks import text_findings
from kbootstrap.model.versions import API_VERSION
from kbootstrap.model.yaml.document import Document, Location, read_document

_BY_NAME = ("hosts", "groups", "applications", "ingress_controllers", "manifests", "charts", "tenants")
_PLACEHOLDERS = {"apiVersion": API_VERSION, "cluster": {"name": "unknown", "kubernetes": "0.0.0"}}
"""Placeholders for malformed required keys, so that the rest can still be checked."""


def load_inventory(
    path: Path,
    *,
    environ: Mapping[str, str] = os.environ,
    known: Collection[str] | None = None,
    local: bool = True,
    emit: Sink = ignore,
) -> Cluster:
    """Load the inventory at `path` and return its cluster.

    `environ` provides `~` and the environment variables. `known` lists the supported Kubernetes minor releases, such
    as `1.36` (None: any). With `local`, the referenced secrets and SSH files must exist on this machine, in addition
    to the repository's files. Warnings go to `emit`. Raises InvalidInput with every problem found.
    """
    return interpret(read_document(path), environ=environ, known=known, local=local, emit=emit)


def interpret(
    document: Document,
    *,
    environ: Mapping[str, str],
    known: Collection[str] | None,
    local: bool,
    emit: Sink,
) -> Cluster:
    """Validate a parsed document and return its cluster. See `load_inventory` for the arguments and errors."""
    path = document.path
    around = Surroundings(path.absolute().parent, Path(environ.get("HOME", "/")))
    reading = _read(document)
    problems = [*reading.problems, *_errors(text_findings(document.value), document, emit)]
    if reading.inventory is not None:
        cluster = resolve(reading.inventory, around)
        found = [*findings(reading.inventory, cluster, known=known, malformed=reading.malformed)]
        found += repository_findings(cluster.settings, around.directory, local=local)
        if local:
            found += local_findings(reading.inventory, cluster, around, environ)
        problems += _errors(found, document, emit)
        if not problems:
            return replace(route_jumps(cluster), inventory="\n".join(document.lines))
    problems.sort(key=lambda problem: (problem.line or 0, problem.column or 0))
    raise InvalidInput(f"{path} is not a valid inventory", problems)


@dataclass(frozen=True, slots=True)
class _Reading:
    """The well-formed part of an inventory, and the problems with the rest."""

    inventory: Inventory | None
    problems: Sequence[Problem] = ()
    malformed: frozenset[str] = frozenset()
    """Top-level keys that were dropped, entirely or (for `_BY_NAME`) in part."""


def _read(document: Document) -> _Reading:
    value = document.value
    try:
        return _Reading(Inventory.model_validate(value))
    except ValidationError as error:
        details = error.errors(include_url=False, include_context=False)
        problems = explain(error, document)
    malformed = set()
    for detail in details:
        _drop(value, detail["loc"], only_itself=detail["type"] == "extra_forbidden")
        if detail["type"] != "extra_forbidden":
            malformed.add(str(detail["loc"][0]))
    try:
        rest = Inventory.model_validate(_PLACEHOLDERS | value)
    except ValidationError:
        return _Reading(None, problems)
    return _Reading(rest, problems, frozenset(malformed))


def _drop(value: dict[str, Any], location: Location, *, only_itself: bool) -> None:
    """Remove a malformed part: an unknown key alone, the entry of a `_BY_NAME` section, or else the whole section.

    A tenant loses only the malformed value, so that its namespaces are still checked against other tenants'.
    """
    if location[0] == "tenants" and len(location) > len(("tenants", "NAME", "KEY")):
        location = tuple(takewhile(lambda step: isinstance(step, str) and step != "[key]", location))
    elif not only_itself:
        location = location[: 2 if location[0] in _BY_NAME and isinstance(value.get(str(location[0])), dict) else 1]
    inner: Any = value
    for step in location[:-1]:
        if not isinstance(inner, dict) or step not in inner:
            return
        inner = inner[step]
    if isinstance(inner, dict):
        inner.pop(location[-1], None)


def _errors(found: Iterable[Finding], document: Document, emit: Sink) -> Iterator[Problem]:
    """Yield the findings that are errors; send warnings to `emit`."""
    for finding in found:
        problem = document.problem(finding.location, finding.message, finding.hint)
        if finding.warning:
            hint = f" ({problem.hint})" if problem.hint else ""
            emit(Note(f"{problem.place}: {problem.message}{hint}", level="warning"))
        else:
            yield problem
