"""Every pinned version has a record of where its publication was seen."""

from importlib.resources import files

import yaml

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.model.sections.addons import known_addons

RECORDS = yaml.safe_load(files("kbootstrap.artifacts").joinpath("publications.yml").read_text())
ADVICE = "run `kbootstrap artifacts check`, and update kbootstrap/artifacts/publications.yml"


def recorded(section: str) -> set[tuple[str, str]]:
    return {(name, version) for name, versions in RECORDS[section].items() for version in versions}


def test_the_catalogues_pins_are_the_recorded_ones() -> None:
    releases = load_catalogue().releases.values()
    pins = {pin for release in releases for pin in (("kubernetes", release.newest), *release.companions.items())}
    assert pins == recorded("projects"), ADVICE


def test_every_chart_of_an_addon_is_recorded() -> None:
    pins = {(name, addon.chart.version) for name, addon in known_addons().items() if addon.chart}
    assert pins <= recorded("charts"), "record where the chart was seen in kbootstrap/artifacts/publications.yml"


def test_every_record_states_its_evidence() -> None:
    for section, names in RECORDS.items():
        for name, version in recorded(section):
            record = names[name][version]
            assert record["evidence"] in ("checked", "in-use", "indirect"), name
            assert record["where"], name
