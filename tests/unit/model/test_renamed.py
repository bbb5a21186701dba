"""Renamed inventory keys and values are accepted in both spellings; the schema and errors show the new one."""

from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.model.load import load_inventory
from kbootstrap.model.reference.schema import keys_at, schema_at
from tests.support.inventories import BASE


def load(directory: Path, text: str) -> object:
    (directory / "inventory.yml").write_text(f"{BASE}{text}\n")
    return load_inventory(directory / "inventory.yml", local=False).settings


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("certificates: {authority_days: 400}", "certificates: {ca_days: 400d}"),
        ("upgrades: {apart: zone}", "upgrades: {topology_key: zone}"),
        ("artifacts: {delivery: depot}", "artifacts: {delivery: http}"),
        ("artifacts: {packages: depot}", "artifacts: {packages: control-machine}"),
        ("artifacts: {images: depot}", "artifacts: {images: control-machine}"),
    ],
)
def test_both_spellings_mean_the_same(old: str, new: str, tmp_path: Path) -> None:
    assert load(tmp_path, old) == load(tmp_path, new) != load(tmp_path, "")


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("upgrades: {apart: a, topology_key: a}", "apart is the former name of topology_key, and both are set"),
        ("certificates: {authority_days: 1}", "certificates.authority_days: '1' must be at least 365"),
        ("artifacts: {delivery: depots}", "is not auto, http, tunnel or push"),
    ],
)
def test_errors(text: str, message: str, tmp_path: Path) -> None:
    with pytest.raises(InvalidInput) as caught:
        load(tmp_path, text)
    [problem] = caught.value.problems
    assert message in problem.message


def test_the_schema_shows_the_new_spelling() -> None:
    assert keys_at(["certificates"])[0] == "ca_days"
    assert schema_at(["artifacts", "images"])["enum"] == ["auto", "registry", "control-machine"]
