"""The data that a restore of objects loses when it overwrites them."""

import pytest

from kbootstrap.backups.objects.api import Key, Listing
from kbootstrap.backups.objects.consequences import find_loss, find_storage_owners
from kbootstrap.model.objects.manifests import Object, ObjectKey
from tests.support.object_api import made, owned


def loss(manifest: Object, *objects: Object) -> str:
    stored = ({**item, "metadata": {**item["metadata"], "uid": f"uid of {ObjectKey.of(item)}"}} for item in objects)
    live = Listing({}, {Key.of(item): item for item in stored})
    return find_loss(dict(manifest), live, find_storage_owners(live))


@pytest.mark.parametrize(
    ("live", "lost"), [({"a": "Mg=="}, "a"), ({"a": "MQ==", "b": "Mg=="}, "b"), ({"a": "MQ=="}, ""), ({}, "")]
)
def test_overwriting_a_secret_loses_its_changed_and_added_values(live: dict[str, str], lost: str) -> None:
    found = loss(made("Secret", "login", data={"a": "MQ=="}), made("Secret", "login", data=live))
    assert found == (lost and f"overwrite the changed values of Secret login: {lost}")


def test_overwriting_the_spec_of_an_owner_of_claims_is_a_loss() -> None:
    database, pool = made("Database", "db", "a.test/v1", spec={"size": 3}), made("Pool", "db", "a.test/v1")
    chain = (database, owned(pool, database), owned(made("PersistentVolumeClaim", "data"), pool))
    smaller = {**database, "spec": {"size": 1}}
    assert loss(smaller, *chain) == "overwrite Database db, whose operator may delete claims if that scales it down"
    assert not loss(database, *chain)
    assert not loss(smaller, *chain[:2])
