"""The version that an upgrade moves to, and the request with which it can be resumed and reverted."""

from dataclasses import replace
from itertools import pairwise

from kbootstrap.engine.journal import parse_entries
from kbootstrap.errors import Advice, Command, InvalidInput
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.runs import HOST_JOURNAL, LastLines
from kbootstrap.model.policy import skew
from kbootstrap.model.versions import Version
from kbootstrap.operations.runner.run import Run
from kbootstrap.planning.versions import UpgradePath, previous_version
from kbootstrap.records.admission import way_on
from kbootstrap.records.record import Unfinished
from kbootstrap.records.request import Kind, Request
from kbootstrap.transport.parallel import on_all

JOURNAL = LastLines(HOST_JOURNAL, 200)


def unfinished_path(run: Run) -> UpgradePath | None:
    """Return the path of the newest unfinished upgrade, which the hosts do not show at its start and its end."""
    return next(filter(None, map(_path, reversed(run.unfinished))), None)


def reverts(path: UpgradePath, operation: Unfinished) -> bool:
    """Whether a path leads away from the target of an unfinished upgrade: to its origin, or to an older version."""
    begun = _path(operation)
    return begun is not None and (path.target < begun.target or path.target == begun.origin != begun.target)


def _path(operation: Unfinished) -> UpgradePath | None:
    if operation.kind != Kind.UPGRADE or not operation.target:
        return None
    origin = dict(pairwise(operation.rollback)).get("--to", operation.target)
    return UpgradePath(Version.parse(origin), Version.parse(operation.target))


def default_target(run: Run, versions: skew.Installed, *, rollback: bool) -> Version:
    """Return the target of an upgrade without `--to`. Raises InvalidInput."""
    begun, wanted, newest = unfinished_path(run), run.cluster.kubernetes, skew.newest(versions)
    if begun and run.resumed:
        return begun.target
    if begun and rollback and begun.origin != begun.target:
        return min(begun.origin, begun.target)
    if rollback:
        journals = on_all(run.connections, lambda _name, connection: read_facts(connection, (JOURNAL,))[JOURNAL])
        return previous_version(versions, [entry for text in journals.values() for entry in parse_entries(text)])
    if newest is not None and wanted < newest and not (begun and begun.target == wanted):
        text = "{} keeps that version and writes it to the inventory; to go back on purpose, use {}"
        raise InvalidInput(
            f"the inventory specifies Kubernetes {wanted}, but hosts already run {newest}",
            hint=way_on(run.unfinished) if begun else Advice(text, f"upgrade --to {newest}", f"upgrade --to {wanted}"),
            code="version-older",
        )
    return wanted


def request_for(run: Run, path: UpgradePath) -> Request:
    """Return the run's request with its target, and with the command that reverts it with the same options."""
    origin, begun = path.origin, unfinished_path(run)
    if begun and origin == path.target:
        origin = begun.origin if begun.target == path.target else begun.target
    rollback = () if origin == path.target else ("upgrade", "--to", str(origin), *_options(run.request.arguments))
    return replace(run.request, title=path.command, target=str(path.target), rollback=rollback)


def _options(arguments: Command) -> list[str]:
    """Return the options of an `upgrade` command, without those that select the version."""
    return [word for before, word in pairwise(arguments) if word not in ("--to", "--rollback") and before != "--to"]
