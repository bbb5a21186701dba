"""A warning that a plan is incomplete, because the API of an existing cluster did not list its objects."""

from collections.abc import Mapping

from kbootstrap.components.etcd.members import HAS_DATA
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api_list import ApiList


def warn_of_failed_lists(seen: Mapping[str, Facts], emit: Sink) -> None:
    """Warn about the lists that no host could read. The run goes on, because it may be what repairs the API."""
    if not any(facts.get(HAS_DATA, False) for facts in seen.values()):
        return
    lists = [(fact.subject, facts[fact]) for facts in seen.values() for fact in facts if isinstance(fact, ApiList)]
    if failed := {subject for subject, _ in lists} - {subject for subject, value in lists if value is not None}:
        text = (
            f"the API did not list {', '.join(sorted(failed))}, so the plan may be incomplete: for example, it keeps"
            " what was removed from the inventory. Run the command again when the API responds"
        )
        emit(Note(text, level="warning"))
