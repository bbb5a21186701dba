"""Objects that the inventory adds to the cluster and removes from it."""

import base64
import json
import subprocess
from pathlib import Path

import pytest

from kbootstrap.components.cluster.inventory_objects import (
    KEEP_ANNOTATION,
    OWNER,
    AppliedObjects,
    InventoryObjects,
    LastApplied,
    LastAppliedRecords,
)
from kbootstrap.components.cluster.lookup import Lookup
from kbootstrap.components.cluster.manifests import with_ownership
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.discovery import Resource, Resources
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.shell import sh
from kbootstrap.steps.step import Change
from tests.support.object_api import ObjectApi
from tests.support.responses import listing


def made(kind: str, name: str, api: str = "v1", **more: object) -> Object:
    return {"apiVersion": api, "kind": kind, "metadata": {"name": name}, **more}


SHOP = made("Namespace", "shop")
CONFIG = made("ConfigMap", "web", data={"a": "1"})
SECRET = made("Secret", "key", stringData={"password": "hunter2"})
SECRET["metadata"]["annotations"] = {"kubectl.kubernetes.io/last-applied-configuration": '{"password": "hunter2"}'}
WIDGETS = made("CustomResourceDefinition", "widgets.example.com", "apiextensions.k8s.io/v1")
WIDGET = made("Widget", "one", "example.com/v1")


def memory(*objects: Object, entry: str = "shop") -> dict[str, LastApplied]:
    one = LastApplied(entry, objects)
    return {one.name: one}


def change(
    *objects: Object,
    last_applied: dict[str, LastApplied] | None = None,
    existing: tuple[Object, ...] = (),
    entry: str = "shop",
) -> Change | None:
    """The change for an inventory with these objects, in a cluster that has others."""
    step = InventoryObjects({entry: objects} if objects else {})
    live = {ObjectKey.of(item): with_ownership(item, OWNER, entry) for item in existing}
    applied, remembered = AppliedObjects.of(objects), LastAppliedRecords()
    assert [*step.needs()] == [remembered, applied]
    return step.diff(Facts({remembered: last_applied or {}, applied: live}), frozenset())


def due(
    *objects: Object, last_applied: dict[str, LastApplied] | None = None, existing: tuple[Object, ...] = ()
) -> Change:
    found = change(*objects, last_applied=last_applied, existing=existing)
    assert found is not None
    return found


def removed(*objects: Object) -> Change:
    """The change for an inventory that no longer has these objects."""
    api = ObjectApi(*(with_ownership(item, OWNER, "shop") for item in objects))
    return api.change(InventoryObjects({}), Facts({LastAppliedRecords(): memory(*objects)}))


def sent(script: str) -> list[list[str]]:
    """The kinds of what is applied, for each call of kubectl."""
    parts = [part.partition("END_OF_OBJECTS\n")[0] for part in script.split("<<'END_OF_OBJECTS'\n")[1:]]
    return [[json.loads(line)["kind"] for line in base64.b64decode(part).splitlines()] for part in parts]


def test_nothing_to_do() -> None:
    assert change() is None
    assert change(SHOP, CONFIG, last_applied=memory(SHOP, CONFIG), existing=(SHOP, CONFIG)) is None


def test_namespaces_and_crds_are_applied_and_established_first() -> None:
    first = due(WIDGET, CONFIG, WIDGETS, SHOP)
    assert (first.title, first.diff.splitlines()[0]) == ("apply shop", "create Widget one")
    assert sent(first.script) == [["Secret", "CustomResourceDefinition", "Namespace"], ["Widget", "ConfigMap"]]
    before, _, after = first.script.partition("wait --for=condition=Established crd/widgets.example.com")
    assert len(sent(before)) == 1
    assert len(sent(after)) == 1


def test_only_changed_objects_are_applied() -> None:
    changed = {**CONFIG, "data": {"a": "2"}}
    found = due(SHOP, changed, last_applied=memory(SHOP, CONFIG), existing=(SHOP, CONFIG))
    assert "change ConfigMap web" in found.diff
    assert "-  a: '1'\n+  a: '2'" in found.diff
    assert sent(found.script) == [["Secret"], ["ConfigMap"]]
    [old] = memory(SHOP, CONFIG)
    assert f"delete secret {old} --ignore-not-found" in found.script.rpartition("apply --server-side")[2]


def test_objects_removed_from_the_inventory_are_deleted() -> None:
    found = removed(SHOP, CONFIG)
    assert found.title == (
        "delete objects removed from the inventory; delete Namespace shop with everything in it, its volumes too"
    )
    assert found.script.index("delete ConfigMap") < found.script.index("delete Namespace")
    assert found.script.index("delete Namespace") < found.script.index("delete secret")


def test_an_unconfirmed_deletion_stays_on_record() -> None:
    found = removed(SHOP, CONFIG)
    assert found.losses == ("delete Namespace shop with everything in it, its volumes too",)
    assert found.fallback is not None
    assert "delete ConfigMap" in found.fallback.script
    assert "delete Namespace" not in found.fallback.script
    assert sent(found.fallback.script) == [["Secret"]]
    again = removed(SHOP)
    assert (again.losses, again.fallback) == (found.losses, None)


def test_objects_annotated_as_kept_stay() -> None:
    kept = {**SHOP, "metadata": {"name": "shop", "annotations": {KEEP_ANNOTATION: "true"}}}
    found = removed(kept, CONFIG)
    assert found.title == (
        "delete objects removed from the inventory; leave Namespace shop with everything in it as it is"
    )
    assert found.diff.splitlines() == ["delete ConfigMap web", "leave Namespace shop with everything in it as it is"]
    assert "delete Namespace" not in found.script


def test_an_object_moved_to_another_entry_stays() -> None:
    found = due(CONFIG, last_applied=memory(CONFIG, entry="old"), existing=())
    assert "delete ConfigMap" not in found.script


def test_namespaces_that_every_cluster_has_stay() -> None:
    assert "delete Namespace" not in due(last_applied=memory(made("Namespace", "default"))).script


def test_secrets_are_not_shown() -> None:
    labelled = {**SECRET["metadata"], "labels": {"a": "b"}}
    assert "hunter" not in due({**SECRET, "metadata": labelled}, last_applied=memory(SECRET), existing=(SECRET,)).diff
    other = {**SECRET, "stringData": {"password": "hunter3"}}
    found = due(other, last_applied=memory(SECRET), existing=(SECRET,))
    assert found.diff.endswith("-  password: '***'\n+  password: '*** (changed)'")
    assert "hunter" not in repr(found)
    assert found.fingerprint == due(SECRET, last_applied=memory(other), existing=(other,)).fingerprint


def test_applied_objects_are_recorded_in_the_cluster() -> None:
    secret = LastApplied("shop", (SHOP, SECRET)).secret()
    assert LastAppliedRecords().value([listing(secret)]) == memory(SHOP, SECRET)
    damaged = listing({**secret, "data": {"objects": "x"}})
    assert [one.objects for one in LastAppliedRecords().value([damaged]).values()] == [()]


def test_custom_kinds_are_listed_through_discovery() -> None:
    fact = AppliedObjects.of([WIDGET, CONFIG])
    assert [request.path for request in fact.requests] == ["/api/v1/configmaps?labelSelector=kbootstrap.io/objects-of"]
    lookup = Lookup(Facts({fact: {}}))
    assert (fact.live(lookup), lookup.unread) == ({}, [Resources()])
    lookup = Lookup(Facts({fact: {}, Resources(): {("example.com", "Widget"): Resource("widgets", True, ("v1",))}}))
    fact.live(lookup)
    [widgets] = lookup.unread
    assert widgets.request.path == "/apis/example.com/v1/widgets?labelSelector=kbootstrap.io%2Fobjects-of"
    lookup = Lookup(lookup.seen.merged(Facts({widgets: listing(with_ownership(WIDGET))})))
    assert fact.live(lookup) == {ObjectKey.of(WIDGET): with_ownership(WIDGET)}


@pytest.mark.parametrize(("says", "code"), [('the server doesn\'t have a resource type "Widget"', 0), ("forbidden", 1)])
def test_a_deleted_kind_has_no_objects(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, says: str, code: int) -> None:
    program = tmp_path / "kubectl"
    program.write_text(
        f"#!/bin/sh\ncase $* in *'delete Widget'*) echo '{says}' >&2; exit 1 ;; esac\n".replace(
            "doesn't", "doesn'\\''t"
        )
    )
    program.chmod(0o755)
    for module in ("manifests", "inventory_objects"):
        monkeypatch.setattr(
            f"kbootstrap.components.cluster.{module}.kubectl", lambda arguments, **_: sh(t"{program} {arguments}")
        )
    script = due(last_applied=memory(WIDGET)).script
    done = subprocess.run(["sh", "-eu"], input=script, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.strip()) == (code, says if code else "")


def test_custom_resources_wait_for_charts() -> None:
    late = frozenset({ObjectKey.of(WIDGET)})
    first = InventoryObjects({"shop": (CONFIG, WIDGET)}, late)
    then = InventoryObjects({"shop": (CONFIG, WIDGET)}, late, only_separate=True)
    seen = Facts({fact: {} for fact in first.needs()})
    changes = [step.diff(seen, frozenset()) for step in (first, then)]
    assert [sent(change.script) for change in changes if change] == [[["Secret"], ["ConfigMap"]], [["Widget"]]]


def test_kept_objects_are_ignored_after_charts() -> None:
    kept = {**SHOP, "metadata": {"name": "shop", "annotations": {KEEP_ANNOTATION: "true"}}}
    then = InventoryObjects({"web": (WIDGET,)}, frozenset({ObjectKey.of(WIDGET)}), only_separate=True)
    remembered, existing = then.needs()
    found = then.diff(Facts({remembered: memory(kept), existing: {}}), frozenset())
    assert found is not None
    assert (found.title, found.diff) == ("apply web", "create Widget one")
