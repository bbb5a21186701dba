"""The disk space that the registry leaves free."""

import pytest

from kbootstrap.components.registry.replication import disk_reserve


@pytest.mark.parametrize(
    ("threshold", "limits"),
    [
        *((text, (15, 13, "%")) for text in (None, "5%", "0%", "100%", "1e9")),
        ("20.5%", (26, 24, "%")),
        ("1Gi", (7, 5, "GB")),
    ],
)
def test_it_stays_above_the_eviction_threshold(threshold, limits):
    reserve = disk_reserve({"evictionHard": {"nodefs.available": threshold}})
    assert (reserve.for_pushes, reserve.for_replication, reserve.unit) == limits
