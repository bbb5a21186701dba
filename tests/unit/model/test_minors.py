"""A Kubernetes version outside the catalog is refused with a next step; the next minor version can be tried."""

import re
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.artifacts.catalogue import UnknownRelease, load_catalogue
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import release_of
from tests.support.inventories import BASE, InventoryLoader

NEWEST = load_catalogue().newest()
NEXT = Version(1, NEWEST.minor + 1, 0)
OPT_IN = "artifacts: {allow_next_minor: true}\n"


def test_the_hint_for_the_next_minor_turns_the_error_into_a_warning(tmp_path: Path) -> None:
    loader, text = InventoryLoader(tmp_path), BASE.replace("1.36.4", "1.37.0")
    hint = loader.problem(text).hint or ""
    assert hint.startswith("upgrade kbootstrap")
    assert "1.37.0 is untested" in loader.warning(text + re.findall("set `(.*)`", hint)[0])


@pytest.mark.parametrize(("version", "start"), [("1.38.0", "upgrade"), ("2.37.0", "upgrade"), ("1.34.0", "use any")])
def test_the_setting_allows_no_other_version(tmp_path: Path, version: str, start: str) -> None:
    hint = InventoryLoader(tmp_path).problem(BASE.replace("1.36.4", version) + OPT_IN).hint or ""
    assert hint.startswith(start)
    assert "allow_next_minor" not in hint


def test_the_next_minor_gets_the_newest_companions() -> None:
    catalogue = load_catalogue()
    expected = {**catalogue.release(NEWEST).versions, "kubernetes": str(NEXT)}
    assert catalogue.release(NEXT, allow_next_minor=True).versions == expected
    with pytest.raises(UnknownRelease) as caught:
        catalogue.release(NEXT)
    assert OPT_IN.strip() in (caught.value.hint or "")
    with pytest.raises(UnknownRelease):
        catalogue.release(Version(1, NEXT.minor + 1, 0), allow_next_minor=True)


def test_nothing_is_claimed_about_the_keys_of_an_untested_kubelet(tmp_path: Path) -> None:
    loader = InventoryLoader(tmp_path)
    loader.load(f"{BASE.replace('1.36.4', str(NEXT))}{OPT_IN}kubelet: {{config: {{newKey: 1}}}}", known=[NEWEST.series])
    assert ["untested" in note.text for note in loader.notes] == [True]


def test_the_setting_covers_the_target_of_an_upgrade(tmp_path: Path) -> None:
    loader = InventoryLoader(tmp_path)
    assert release_of(replace(loader.load(BASE + OPT_IN), kubernetes=NEXT)).kubernetes == str(NEXT)
    with pytest.raises(UnknownRelease):
        release_of(replace(loader.load(BASE), kubernetes=NEXT))
