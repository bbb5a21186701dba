"""Playbook keys that were renamed are accepted under either name, but not under both."""

import pytest
from pydantic import ValidationError

from kbootstrap.checks.catalogue import CHECKS
from kbootstrap.engine.playbook import FORMER_NAMES, Phase
from kbootstrap.guards.catalogue import GUARDS
from kbootstrap.planning.catalogue import COMPONENTS


@pytest.mark.parametrize(
    ("old", "new", "value"),
    [
        ("around", "guards", ["drained"]),
        ("newcomers", "new_hosts", "last"),
        ("ahead", "only_with_changes", True),
        ("gentle", "low_priority", True),
    ],
)
def test_a_renamed_key(old: str, new: str, value: object) -> None:
    phase = Phase.model_validate({"phase": "one", new: value})
    assert phase == Phase.model_validate({"phase": "one", old: value}) != Phase(phase="one")
    with pytest.raises(ValidationError, match=f"{old} is the former name of {new}, and both are set"):
        Phase.model_validate({"phase": "one", old: value, new: value})


def test_former_names_resolve_to_existing_components_checks_and_guards() -> None:
    former = tuple(FORMER_NAMES)
    phase = Phase(phase="one", components=former, checks=former, gates=former, around=former)
    assert phase.components == phase.checks == phase.gates == phase.guards
    assert {*phase.components} <= {*COMPONENTS, *CHECKS, *GUARDS}
