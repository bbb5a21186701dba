"""The table of what a reset removes agrees with what `up` writes, and with what `validate` checks."""

from pathlib import PurePosixPath

import pytest

from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.sections.host_files import STATIC_POD_DIRECTORY
from kbootstrap.model.validation.directory_checks import RESET_DIRECTORIES
from kbootstrap.operations.reset.contents import CONTENTS
from kbootstrap.steps.file import Absent
from tests.support.golden.bare import bare
from tests.support.golden.contexts import SHOWN, TOPOLOGIES, steps


def written_paths(topology: str) -> set[PurePosixPath]:
    """The paths that the steps of a topology name, or write on a bare host."""
    found = set()
    for step in (step for name in SHOWN[topology] for _, some in steps(TOPOLOGIES[topology], name) for step in some):
        if isinstance(step, Absent):
            continue
        found |= {getattr(step, name, None) for name in ("path", "cert_path", "key_path")}
        if change := step.diff(bare([step]), frozenset()):
            found |= change.paths
    return {path for path in found if isinstance(path, PurePosixPath)}


def is_in_table(path: PurePosixPath) -> bool:
    """Whether a path is one of the table's directories, or is at or below one of its entries."""
    parts = (path, *path.parents)
    return any(
        content.directory == path or any(content.directory == part.parent and content.has(part.name) for part in parts)
        for content in CONTENTS
    )


@pytest.mark.parametrize("topology", SHOWN)
def test_every_path_that_is_written_is_in_the_table(topology: str) -> None:
    # The last change of a reset deletes all of STATE_DIR, and static pods are removed as files of `host.files`.
    paths = {
        path
        for path in written_paths(topology)
        if any(map(path.is_relative_to, RESET_DIRECTORIES))
        and not any(map(path.is_relative_to, (STATE_DIR, STATIC_POD_DIRECTORY)))
    }
    assert paths
    assert sorted(str(path) for path in paths if not is_in_table(path)) == []


def test_every_entry_of_the_table_is_within_a_directory_that_validate_knows() -> None:
    entries = [PurePosixPath(pattern) for content in CONTENTS for pattern in content.patterns]
    assert [entry for entry in entries if not any(map(entry.is_relative_to, RESET_DIRECTORIES))] == []


def test_validate_knows_no_directory_from_which_nothing_is_deleted() -> None:
    entries = [PurePosixPath(pattern) for content in CONTENTS for pattern in content.patterns]
    assert [known for known in RESET_DIRECTORIES if not any(entry.is_relative_to(known) for entry in entries)] == []
