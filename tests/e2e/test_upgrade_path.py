"""Upgrade through all versions: one minor version at a time, and one patch version.

Each version is minutes of building the first time.
"""

from ipaddress import IPv4Network

from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import PROBES, report, require_unnoticed, versions
from tests.support.e2e.versions import PATH

SUBNET = IPv4Network("198.18.45.0/24")
PREFLIGHT_FAILED = 5

BUILD_SECONDS = 1800
"""For the first `up`, which builds what `OTHERS` names when it is not in the cache."""


OTHERS = {"etcd": "3.6.15", "containerd": "2.3.6"}
"""Older versions than any release in `PATH` uses, so the first upgrade also upgrades them."""


def test_minor_by_minor_and_back(testbeds: TestbedFactory) -> None:
    testbed = testbeds(standard(name=f"{PREFIX}path", subnet=SUBNET), {"cluster": {"kubernetes": PATH[0]}})
    testbed.write({"artifacts": {"versions": OTHERS}})
    testbed.run("up", timeout=BUILD_SECONDS).expect()
    assert linked(testbed) == {tuple(OTHERS.values())}
    testbed.run("upgrade", "--to", PATH[2]).expect(3, f"{PATH[0]} -> {PATH[1]} -> {PATH[2]}")
    testbed.write({})
    for version in PATH[1:]:
        unnoticed(testbed, version, "--to", version)
    assert linked(testbed).isdisjoint({tuple(OTHERS.values())})
    unnoticed(testbed, PATH[2], "--rollback")
    testbed.run("verify").expect()
    testbed.write({"cluster": {"kubernetes": PATH[2]}, "artifacts": {"versions": {"etcd": "3.8.0"}}})
    testbed.run("up").expect(PREFLIGHT_FAILED, "etcd cannot go to 3.8.0 in one step")


def unnoticed(testbed: Testbed, version: str, *way: str) -> None:
    """Upgrade to `version`; assert that there is no downtime and nothing is left to change."""
    name = "-".join((version, *way)).replace("--", "")
    done = testbed.run("upgrade", *way, *PROBES, "--report", str(testbed.directory / f"{name}.html"))
    require_unnoticed(report(testbed, done, name))
    done.expect(0, f"runs Kubernetes {version}")
    assert versions(testbed) == {version}
    testbed.require_converged()


def linked(testbed: Testbed) -> set[tuple[str, ...]]:
    """The versions of etcd and containerd that the control-plane hosts use."""
    command = "; ".join(f"basename $(readlink /opt/kbootstrap/{part}/current)" for part in OTHERS)
    return {tuple(testbed.ssh(host, command).split()) for host in testbed.control_planes}
