"""Which claims are lost with a host, and which of them are recreated."""

from pathlib import Path

import pytest

from kbootstrap.facts.kubernetes.volumes import LocalVolume
from kbootstrap.operations.nodes.volumes import lost_claims
from tests.support.golden import contexts
from tests.support.local_host import LocalConnection

CLUSTER = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"addons": {"local-path": {}, "logs": {}}})
W1 = frozenset({"w1"})


@pytest.mark.parametrize(
    ("namespace", "claim", "of_addon"),
    [
        ("logs", "data-logs-1", True),
        ("logs", "data-mine-0", False),
        ("logs", "logs-0", False),
        ("shop", "data-logs-0", False),
        ("monitoring", "data-monitoring-0", False),  # not in this inventory
    ],
)
def test_only_the_claims_of_add_ons_are_recreated(namespace: str, claim: str, of_addon: bool) -> None:
    [lost] = lost_claims(CLUSTER, [LocalVolume(namespace, claim, W1)], W1, {})
    assert lost.of_addon is of_addon
    assert f"{namespace}/{claim} was on w1" in str(lost)


def test_a_volume_that_another_host_has_too_is_not_lost() -> None:
    assert not lost_claims(CLUSTER, [LocalVolume("logs", "data-logs-0", frozenset({"w1", "w2"}))], W1, {})


def test_a_replacement_may_still_have_the_data(tmp_path: Path) -> None:
    (tmp_path / "empty").mkdir()
    (tmp_path / "full/data").mkdir(parents=True)
    volumes = [LocalVolume("shop", name, W1, path=str(tmp_path / name)) for name in ("missing", "empty", "full")]
    volumes.append(LocalVolume("shop", "csi", W1))
    lost = lost_claims(CLUSTER, volumes, W1, {"w1": LocalConnection("w1")})
    on_host = {one.volume.claim: one.is_on_host for one in lost}
    assert on_host == {"missing": False, "empty": False, "full": True, "csi": True}
    assert "shop/full stays on w1" in str(lost[2])
