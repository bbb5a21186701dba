"""Consistency across hosts: the same CAs, the same control-plane keys, and clocks that agree."""

from pathlib import PurePosixPath

import pytest

from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.parsers import differing

CAS = (paths.CA_CERTIFICATE, paths.ETCD_CA_CERTIFICATE)
SHARED = (paths.CA_KEY, paths.ETCD_CA_KEY, paths.FRONT_PROXY_CA_KEY, paths.SERVICE_ACCOUNT_PRIVATE)


@pytest.mark.parametrize("path", CAS, ids=str)
def test_authority(hosts: HostGroup, cluster: Cluster, path: PurePosixPath) -> None:
    """All hosts trust the same CA."""
    _require_known(cluster, path)
    names = [host.name for host in cluster.nodes] if layout_of(cluster).tool else None
    assert differing(hosts.run(sh(t"sha256sum <{path}"), names)) == {}, (
        f"{path} differs on these hosts, or cannot be read"
    )


@pytest.mark.parametrize("path", SHARED, ids=str)
def test_shared_key(hosts: HostGroup, cluster: Cluster, path: PurePosixPath) -> None:
    """All control-plane hosts have the same CA or service account private key."""
    _require_known(cluster, path)
    control_planes = {host.name for host in cluster.control_planes}
    digests = hosts.run(sh(t"sha256sum <{path}"), control_planes)
    assert sorted(differing(digests)) == [], f"{path} differs on these hosts, or cannot be read"


def test_clocks(hosts: HostGroup, cluster: Cluster) -> None:
    """The hosts' clocks agree."""
    spread = hosts.clock_spread()
    limit = cluster.settings.host.max_clock_skew_seconds
    assert spread <= limit, "clock skew (seconds); etcd warns at 1 s, and certificates and leases are affected"


def _require_known(cluster: Cluster, path: PurePosixPath) -> None:
    if not layout_of(cluster).credentials({path}):
        pytest.skip(f"{layout_of(cluster).tool} may keep this file elsewhere")
