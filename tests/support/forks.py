"""Records of forks, for tests."""

from datetime import UTC, datetime

from kbootstrap.model.forks import Fork

PRODUCTION, ELSEWHERE = {"cp1": "198.18.4.11"}, {"cp1": "198.18.1.11"}


def fork(name="0f0f0f0f", began=None, **fields):
    """A fork of the hosts PRODUCTION, on the hosts ELSEWHERE, that has all their data up to when it began."""
    began = began or datetime.now(UTC)
    usual = {"hosts": ELSEWHERE, "parent_hosts": PRODUCTION, "backup": "ID", "shared_until": began}
    return Fork(id=name, began=began, **usual | fields)
