"""The failures of parallel work."""

import pytest

from kbootstrap.errors import HostsFailed, Unreachable
from kbootstrap.transport.parallel import raise_failures


def test_a_lost_connection_is_reported_once_for_its_host():
    lost = [Unreachable("the SSH connection is closed or was lost", host=name) for name in ("cp1", "cp1", "cp2", "cp1")]
    with pytest.raises(HostsFailed, match="2 hosts failed") as raised:
        raise_failures(lost)
    assert [failure.host for failure in raised.value.failures] == ["cp1", "cp2"]
    with pytest.raises(Unreachable):
        raise_failures(lost[:2])
