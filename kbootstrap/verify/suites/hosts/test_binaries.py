"""Binaries: the right version, and unchanged since delivery."""

import pytest
from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.verify.support.queries import has_cluster_version

_VERIFY_DIGESTS = sh(
    t"cd /opt/kbootstrap/%s/current && test -s SHA256SUMS && if command -v openssl >/dev/null;"
    t" then cut -c67- SHA256SUMS | nice xargs openssl dgst -sha256 -r | tr '*' ' ' | cmp - SHA256SUMS;"
    t" else nice sha256sum --check --quiet SHA256SUMS; fi"
)
"""Prefers OpenSSL, which is several times faster: there is almost a gigabyte to read."""


def test_version(host: Remote, component: str, cluster: Cluster) -> None:
    """The active version matches the inventory."""
    if not has_cluster_version(component):
        pytest.skip("its version comes from the catalog")
    link = host.file(f"/opt/kbootstrap/{component}/current").linked_to
    assert "/".join(link.split("/")[-2:]) == f"{component}/{cluster.kubernetes}", f"{component} has the wrong version"


def test_content(host: Remote, component: str) -> None:
    """The binaries match their digests."""
    check = host.run(_VERIFY_DIGESTS, component)
    assert check.succeeded, f"a binary of {component} is missing or was changed after it was delivered"
