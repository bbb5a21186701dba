"""Issuing, listing and revoking kubeconfigs, with hosts that are away and an API that is down or restored."""

import shutil
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from kbootstrap.errors import CheckFailed, InvalidInput, KbootstrapError, Unreachable
from kbootstrap.events import ignore
from kbootstrap.operations.certificates.kubeconfig import IssueKubeconfig, KubeconfigOptions
from kbootstrap.operations.runner.runner import Operator, run_operation
from kbootstrap.pki.issue import create_ca
from kbootstrap.records.access import store
from kbootstrap.records.access.issued import IssuedKubeconfig, rbac_objects
from tests.support.access_world import CA, CLUSTER, EXAMPLE, World


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    return World(tmp_path, monkeypatch)


def test_a_user_without_groups_can_impersonate_no_group() -> None:
    role, _ = rbac_objects(replace(EXAMPLE, groups=()))
    assert [(rule["resources"], rule["resourceNames"]) for rule in role["rules"]] == [(["users"], ["ada"])]


@pytest.mark.parametrize("change", [{"id": "../x"}, {"id": 1}, {"expires": "2030-01-01"}, {"user": None}])
def test_a_damaged_record_is_rejected(change: dict[str, str]) -> None:
    assert IssuedKubeconfig.parse(EXAMPLE.to_json()) == EXAMPLE
    assert IssuedKubeconfig.parse(replace(EXAMPLE, **change).to_json()) is None  # type: ignore[arg-type]


def test_revocation_ends_only_the_named_kubeconfigs_and_survives_reissuing(world: World) -> None:
    first, second, other = world.issue(), world.issue(admin=True), world.issue("bob")
    assert len(world.revoke("ada").revoked) == 2
    new = world.issue()
    assert [world.is_bound(one) for one in (first, second, other, new)] == [False, False, True, True]
    world.revoke(other.id)
    assert store.valid_kubeconfigs(CLUSTER, world.connections) == [new]
    with pytest.raises(InvalidInput) as caught:
        world.revoke("adda")
    assert caught.value.hint == "did you mean 'ada'?"


@pytest.mark.parametrize("lost", ["local", "cp1 cp2 cp3"])
def test_a_restore_keeps_later_revocations(world: World, lost: str) -> None:
    old, kept = world.issue(), world.issue("bob")
    backup = dict(world.objects)
    world.revoke("ada")
    new = world.issue()
    world.objects = backup
    for name in lost.split():
        shutil.rmtree(world.directory / name)
    assert world.states()[old.id] == "revoking"
    notes = world.sync(restored=True)
    assert (world.is_bound(old), world.is_bound(kept), world.is_bound(new)) == (False, True, lost == "local")
    assert (f"as in the backup: bob ({kept.id})" in notes) == (lost != "local")


def test_a_host_that_was_away_learns_of_a_revocation(world: World) -> None:
    record = world.issue()
    world.up = ["cp1", "cp2"]
    assert world.revoke("ada").unrecorded == ["cp3"]
    shutil.rmtree(world.directory / "local")
    world.up = ["cp3"]
    world.sync()
    assert not world.is_bound(record)
    world.has_api = False
    assert world.states() == {record.id: "revoked"}


def test_a_certificate_names_its_user_only_if_every_apiserver_can_revoke_it(world: World) -> None:
    world.up = ["cp1", "cp2"]
    assert world.issue().impersonates, "nothing is known of cp3"
    world.up, world.without_webhook = ["cp1", "cp2", "cp3"], ["cp3"]
    assert world.issue().impersonates
    world.without_webhook = []
    assert [world.issue(name).direct for name in ("a" * 64, "é" * 33)] == [True, False]
    world.up = ["cp1", "cp2"]
    assert world.issue().direct, "cp3 had the webhook"


def test_a_revocation_that_an_apiserver_ignores_is_reported(world: World) -> None:
    record, admin = world.issue(), world.issue("bob", admin=True)
    world.without_webhook = ["cp2"]
    with pytest.raises(CheckFailed, match="the apiserver of cp2 ignores revocations"):
        world.revoke(record.object_name)
    world.revoke("bob")
    assert world.states() == {record.id: "revoking", admin.id: "revoked"}
    world.without_webhook = []
    assert world.states()[record.id] == "revoked"


def test_the_record_of_an_earlier_release_keeps_its_impersonation() -> None:
    old = IssuedKubeconfig.parse(EXAMPLE.to_json().replace(', "direct": false', ""))
    assert old is not None
    assert rbac_objects(old)[1]["subjects"][0]["name"] == "kbootstrap:ada:1a2b3c4d"


def test_a_binding_that_was_deleted_by_hand_is_not_recreated(world: World) -> None:
    record = world.issue()
    world.objects.clear()
    world.sync()
    assert world.states() == {record.id: "unbound"}


def test_without_the_api_permissions_and_revocations_are_deferred(world: World) -> None:
    record = world.issue()
    world.has_api = False
    deferred = world.issue("bob")
    emergency = world.issue("ada", ("system:masters",), revocable=False)
    assert "kubeconfig --break-glass --user ada" in (world.directory / "cp2" / "access.jsonl").read_text()
    with pytest.raises(CheckFailed, match="not revoked yet"):
        world.revoke("ada")
    world.has_api = True
    world.sync()
    assert world.states() == {record.id: "revoked", deferred.id: "valid", emergency.id: "valid"}
    assert world.revoke("ada").irrevocable == (emergency,)


def test_a_kubeconfig_ends_when_its_ca_leaves_the_bundle(world: World) -> None:
    record, now = world.issue(), datetime.now(UTC)
    new, reissued = create_ca("new", "demo", now, 9), create_ca("kubernetes-ca", "demo", now, 9, CA.key)
    world.ca.write_bytes(new.certificate + reissued.certificate)
    assert world.states() == {record.id: "valid"}
    world.ca.write_bytes(new.certificate)
    assert world.states() == {record.id: "ended"}


def test_a_kubeconfig_that_cannot_be_delivered_is_revoked(world: World) -> None:
    options = KubeconfigOptions("ada", (), timedelta(hours=1))

    def deliver(_text: str) -> None:
        raise InvalidInput("not a kubeconfig")

    with pytest.raises(InvalidInput):
        run_operation(CLUSTER, IssueKubeconfig(options, deliver), Operator(ignore))
    assert [*world.states().values()] == ["revoked"]


def test_long_expired_records_are_deleted(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    world.issue()
    world.sync()
    assert len(world.objects) == 2
    monkeypatch.setattr(store, "KEPT_AFTER_EXPIRY", timedelta(days=-1))
    world.sync()
    assert (world.objects, [*world.directory.glob("cp*/*.json")]) == ({}, [])


def test_issuing_fails_without_a_cluster_or_a_reachable_host(world: World) -> None:
    world.ca.unlink()
    with pytest.raises(CheckFailed, match="cluster CA"):
        world.issue()
    with pytest.raises(CheckFailed, match="cluster CA"):
        world.states()
    world.up = []
    with pytest.raises(KbootstrapError, match="no route") as caught:
        world.issue()
    assert caught.value.exit_code == Unreachable.exit_code
