"""What copies of volumes leave free."""

import pytest

from kbootstrap.agent.volumes.space import reserve


@pytest.mark.parametrize(("free", "expected"), [(900, 200), (250, 200), (194, 172), (150, 150), (100, 150)])
def test_a_copy_stays_above_the_eviction_threshold_also_on_a_disk_with_little_to_spare(free, expected):
    assert reserve(free, 1000, 15) == expected
