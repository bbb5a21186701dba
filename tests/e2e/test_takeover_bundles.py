"""The bundles of earlier releases install this version's clusters. The first release had none."""

from dataclasses import replace
from ipaddress import IPv4Network
from pathlib import Path

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.releases import FROM_SOURCE, RELEASES, with_release
from tests.support.e2e.upstream import BUILD_SECONDS

SUBNET = IPv4Network("198.18.76.0/24")


@pytest.mark.parametrize("release", RELEASES[1:])
def test_a_bundle_of_each_release_installs_hosts_without_python(
    testbeds: TestbedFactory, tmp_path: Path, release: str
) -> None:
    spec = standard(name=f"{PREFIX}rel", subnet=SUBNET, control_planes=1, workers=0)
    testbed, bundle = testbeds(spec, FROM_SOURCE), str(tmp_path / "released.bundle")
    try:
        assert testbed.ssh("cp1", "command -v python3 || echo none") == "none"
        with_release(testbed, release).run("bundle", "create", "--out", bundle, timeout=BUILD_SECONDS).expect()
        offline = replace(testbed, environment={"XDG_CACHE_HOME": str(tmp_path / "empty")})
        offline.run("up", "--bundle", bundle).expect(0, "is ready")
        assert testbed.ssh("cp1", "systemctl is-active kube-watchdog") == "active"
    finally:
        testbed.lab.down()
