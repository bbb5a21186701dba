"""Which version of etcd may be upgraded to the next minor release. Source: etcd's documentation, "Upgrading"."""

from kbootstrap.model.versions import Version

_FIRST_UPGRADABLE = {"3.5": Version(3, 5, 26), "3.6": Version(3, 6, 11)}
"""With earlier patches, a rolling upgrade can fail, or bring back removed members and so lose the quorum."""


def patch_before_upgrade(version: Version) -> Version:
    """Return the oldest version, from this one on, that every member needs before the next minor release."""
    return max(version, _FIRST_UPGRADABLE.get(version.series, version))
