"""The full lifecycle of one cluster: the end-to-end test of `make test`. Each test continues from the previous one.

It is installed as users do, with an empty cache and no Go. Only the control machine reaches the stand-in for the
internet, and only for the installation and the upgrade. An application and its data must survive every step.
"""

import json
import time
from collections.abc import Iterator
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from kbootstrap.resources import directory
from tests.support.e2e import applications
from tests.support.e2e.backups import require_as_before, write_after, write_before
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.lifecycle import UNHEALTHY, Life, bare_hosts, cluster_id, require_healthy
from tests.support.e2e.observe import installed_state, vip_holders
from tests.support.e2e.places.allowlist import not_allowed
from tests.support.e2e.places.internet import Internet, stand_in
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.repairs import require_reported
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import PROBES, report, require_unnoticed, versions
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until_healthy

SUBNET = IPv4Network("198.18.39.0/24")

LONGEST_OUTAGE_SECONDS = 6.0
"""Generous, for shared CI machines; test_ha.py holds the failover to its real limit."""
OUTAGE_WATCHED_SECONDS = 12
RECOVERY_SECONDS = 180


@pytest.fixture(scope="module")
def internet() -> Iterator[Internet]:
    with stand_in() as running:
        yield running


@pytest.fixture(scope="module")
def life(testbeds: TestbedFactory, internet: Internet) -> Life:
    return bare_hosts(testbeds, standard(name=f"{PREFIX}life", subnet=SUBNET), **internet.environment())


@pytest.fixture
def testbed(life: Life) -> Testbed:
    return life.testbed


@pytest.fixture(autouse=True)
def _no_internet_is_needed(internet: Internet) -> Iterator[None]:
    """No command even tries to reach the stand-in while it is stopped."""
    yield
    assert not internet.server.requests


def test_an_installation_downloads_what_it_needs(testbed: Testbed, internet: Internet) -> None:
    with internet.reachable():
        testbed.run("up").expect(0, "is ready")
        testbed.note(internet.summary())
        assert {"cdn.dl.k8s.io", "github.com", "cdn.registry.k8s.io"} <= internet.hosts_asked()
        assert not not_allowed(internet.hosts_asked())
    write_before(testbed)
    applications.deploy(testbed)
    testbed.require_converged()


def test_verify(testbed: Testbed) -> None:
    """With the example of users' tests."""
    testbed.change({"verify": {"tests": [str(directory("inventories") / "tests")]}})
    testbed.run("verify").expect(0, "tests passed", "user-site")
    assert testbed.ssh("cp1", "find /etc/kubernetes/pki ! -user root -o ! -group root") == ""  # CIS 1.1.19


def test_power_cut(testbed: Testbed) -> None:
    """The VIP holder loses power. The API responds and accepts writes, and the host recovers without `up`."""
    [holder] = vip_holders(testbed)
    others = [host for host in testbed.control_planes if host != holder]
    probe = Probe(str(testbed.spec.vip), 6443, testbed.ssh(holder, "cat /etc/kubernetes/pki/ca.crt"))
    with testbed.without_power(holder):
        cut = time.monotonic()
        with probing(probe):
            time.sleep(OUTAGE_WATCHED_SECONDS)
        assert probe.outage(cut) <= LONGEST_OUTAGE_SECONDS, probe.summary(cut)
        assert len(vip_holders(testbed, others)) == 1
        testbed.kubectl("create configmap during-the-power-cut", host=others[0])
        assert holder in testbed.run("status").expect(UNHEALTHY).text
    wait_until_healthy(testbed, seconds=RECOVERY_SECONDS)
    testbed.kubectl("get configmap during-the-power-cut", host=holder)
    require_healthy(testbed)


def test_upgrade(testbed: Testbed, internet: Internet) -> None:
    """The upgrade is killed once, and resumed as `status` advises."""
    with internet.reachable():
        testbed.kill_after(("upgrade", "--to", NEWER, "--no-probes", "--no-verify"), '"deliver-control-plane"')
    require_reported(testbed, f"upgrade --to {NEWER}", "is unfinished", "`kbootstrap resume` continues it")
    done = testbed.run("resume", "--", "--probes", *PROBES, "--report", "upgrade.html", timeout=1200)
    done.expect(0, f"runs Kubernetes {NEWER}")
    require_unnoticed(report(testbed, done, "upgrade"))
    assert versions(testbed) == {NEWER}
    require_healthy(testbed)


def test_backup_and_restore(life: Life) -> None:
    testbed = life.testbed
    [backup] = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
    write_after(testbed)
    before = cluster_id(testbed)
    testbed.run("restore", backup, "--identity", str(life.identity), "--yes", "--no-verify").expect(0, "restored in")
    require_as_before(testbed)
    assert cluster_id(testbed) == before
    require_healthy(testbed)


def test_reset(life: Life) -> None:
    assert installed_state(life.testbed) != life.bare
    life.testbed.run("reset", "--yes").expect()
    assert installed_state(life.testbed) == life.bare
