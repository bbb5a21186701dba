"""End-to-end tests install the substitute versions, and fetch the same ones beforehand."""

from kbootstrap.model.sections.settings import Artifacts
from tests.e2e.testbed import with_substitutes
from tests.e2e.versions import SUBSTITUTES
from tests.run_suites import fetch_commands
from tests.suites import Suite


def test_an_inventory_gets_the_substitutes_of_its_addons_only() -> None:
    written = with_substitutes({"addons": {"traefik": None}, "artifacts": {"versions": {"etcd": "3.6.15"}}})
    assert written["artifacts"] == {"versions": {"etcd": "3.6.15", "traefik": SUBSTITUTES["traefik"]}}
    assert with_substitutes({"addons": {"local-path": {}}}) == {"addons": {"local-path": {}}}


def test_an_inventory_accepts_every_substitute() -> None:
    written = with_substitutes({"addons": {"traefik": {}, "logs": {}, "network-policies": {}}})
    assert set(Artifacts.model_validate(written["artifacts"]).versions) == set(SUBSTITUTES)


def test_a_suite_fetches_the_substitutes() -> None:
    *_, command = fetch_commands(Suite("", 1, "", artifacts=("helm", "traefik")))
    assert command[-2:] == ["helm", f"traefik={SUBSTITUTES['traefik']}"]
