"""The full lifecycle of one cluster: the end-to-end test of `make test`. Each test continues from the previous one.

The latest release creates the cluster, and this version takes it over. An application and its data must survive every
step. This version first creates a second cluster on w2 as users do: with default settings, an empty cache and no Go.
Only the control machine reaches the stand-in for the internet, and only for that installation and for the upgrade.
"""

import json
import re
import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from ipaddress import IPv4Network
from pathlib import Path

import pyrage  # type: ignore[import-untyped]
import pytest

from kbootstrap import __version__
from kbootstrap.engine.version_record import PATH as VERSION_RECORD
from kbootstrap.lab.spec import HostSpec, standard
from kbootstrap.model.cluster import Role
from kbootstrap.pki.paths import ENCRYPTION_CONFIG
from kbootstrap.resources import directory
from tests.e2e import applications
from tests.e2e.conftest import PREFIX, TestbedFactory, wait_until_healthy
from tests.e2e.observe import installed_state, running_units, vip_holders
from tests.e2e.places.allowlist import not_allowed
from tests.e2e.places.internet import Internet, stand_in
from tests.e2e.probe import Probe, probing
from tests.e2e.releases import LATEST, RELEASE_HOSTS, current_artifacts, released_file, with_release
from tests.e2e.repairs import require_reported
from tests.e2e.test_restore import require_as_before, require_secret, write_after, write_before
from tests.e2e.test_takeover import take_over
from tests.e2e.test_upgrade import PROBES, report, require_unnoticed, versions
from tests.e2e.testbed import CHANGES, Testbed
from tests.e2e.versions import NEWER

SUBNET = IPv4Network("198.18.39.0/24")
UNHEALTHY = 7
"""The exit code of `status`."""

LONGEST_OUTAGE_SECONDS = 6.0
"""Generous, for shared CI machines; test_ha.py holds the failover to its real limit."""
OUTAGE_WATCHED_SECONDS = 12
RECOVERY_SECONDS = 180

STATE = (
    "cat /proc/sys/kernel/random/boot_id /var/log/kbootstrap/journal.jsonl; ls /run/kbootstrap/reboot-due 2>&1;"
    " ! [ -d /var/lib/etcd/member ] || etcdctl member list"
)
"""Prints what a reboot, a run or a membership change would alter."""


@dataclass(frozen=True, slots=True)
class Life:
    """The cluster and the initial state that later tests need."""

    testbed: Testbed
    identity: Path
    """The private key of the cluster's backups."""
    bare: dict[str, str]
    """What `installed_state` found on the hosts before the installation."""


@pytest.fixture(scope="module")
def internet() -> Iterator[Internet]:
    with stand_in() as running:
        yield running


@pytest.fixture(scope="module")
def life(testbeds: TestbedFactory, internet: Internet, tmp_path_factory: pytest.TempPathFactory) -> Life:
    """Five bare hosts."""
    key = pyrage.x25519.Identity.generate()
    identity = tmp_path_factory.mktemp("key") / "age.txt"
    identity.touch(0o600)
    identity.write_text(f"{key}\n")
    testbed = testbeds(
        standard(name=f"{PREFIX}life", subnet=SUBNET, options=RELEASE_HOSTS),
        {"backup": {"recipients": [str(key.to_public())]}},
        **internet.environment(),
    )
    return Life(testbed, identity, installed_state(testbed))


@pytest.fixture
def testbed(life: Life) -> Testbed:
    return life.testbed


@pytest.fixture(autouse=True)
def _no_internet_is_needed(internet: Internet) -> Iterator[None]:
    """No command even tries to reach the stand-in while it is stopped."""
    yield
    assert not internet.server.requests


@pytest.fixture(scope="module")
def staging(life: Life) -> Testbed:
    """The inventory of another cluster, whose only host is w2."""
    spec = life.testbed.spec
    hosts = {"w2": spec.hosts["w2"].model_copy(update={"roles": (Role.CONTROL_PLANE,)})}
    return _second_inventory(
        life.testbed, "staging", hosts, cluster={"name": "staging", "endpoint": {"vip": str(SUBNET[99])}}
    )


@pytest.fixture(scope="module")
def taken(life: Life) -> Testbed:
    """The inventory of the release, without w2.

    The release installs what this version has downloaded, because its pinned digests are not those of the stand-in.
    """
    hosts = {name: host for name, host in life.testbed.spec.hosts.items() if name != "w2"}
    return _second_inventory(life.testbed, "release", hosts, artifacts=current_artifacts())


def _second_inventory(testbed: Testbed, directory: str, hosts: dict[str, HostSpec], **settings: object) -> Testbed:
    spec = testbed.spec.model_copy(update={"hosts": hosts})
    testbed = replace(
        testbed, spec=spec, settings={**testbed.settings, **settings}, directory=testbed.directory / directory
    )
    testbed.directory.mkdir()
    testbed.write({})
    return testbed


def require_healthy(testbed: Testbed) -> None:
    """`status` is healthy, the plan is empty, the Secret is readable, and the application responds on every node."""
    testbed.run("status").expect(0, "healthy")
    testbed.require_converged()
    require_secret(testbed)
    applications.wait_for_answers(testbed)


def cluster_id(testbed: Testbed) -> str:
    """Return the ID that all hosts have, each with its own name."""
    found = {host: json.loads(text) for host, text in testbed.on_all("cat /var/lib/kbootstrap/identity.json").items()}
    assert [one["host"] for one in found.values()] == list(found)
    [shared] = {one["id"] for one in found.values()}
    return shared


def test_an_installation_downloads_what_it_needs(staging: Testbed, internet: Internet) -> None:
    with internet.reachable():
        staging.run("up").expect(0, "is ready")
        staging.note(internet.summary())
        assert {"cdn.dl.k8s.io", "github.com", "cdn.registry.k8s.io"} <= internet.hosts_asked()
        assert not not_allowed(internet.hosts_asked())
    staging.require_converged()


def test_the_release_creates_the_cluster(taken: Testbed) -> None:
    """With data, an application, a backup and a saved plan."""
    released = with_release(taken, LATEST)
    released.run("up").expect(0, "is ready")
    write_before(taken)
    applications.deploy(taken)
    released.run("backup", "run").expect()
    taken.write({"hosts": {"w1": {"labels": {"disk": "fast"}}}})
    released.run("plan", "--out", "released.plan").expect(CHANGES)
    taken.write({})


def test_inventories_that_mix_up_the_clusters_are_refused(testbed: Testbed, taken: Testbed) -> None:
    """The hosts of the release have no identity yet."""
    before = testbed.on_all(STATE)
    testbed.run("up").expect(5, "w2", "staging")
    taken.write({"cluster": {"name": "staging"}})
    taken.run("reset", "--yes").expect(5, testbed.spec.name)
    taken.write({})
    assert testbed.on_all(STATE) == before


def test_a_host_leaves_its_cluster(life: Life, staging: Testbed) -> None:
    staging.run("reset", "--yes").expect()
    assert installed_state(staging) == {"w2": life.bare["w2"]}


def test_the_saved_plan_of_the_release_is_read(taken: Testbed) -> None:
    """The plan is refused as outdated, because the label that it would set is no longer in the inventory."""
    taken.run("up", "--plan", "released.plan").expect(1, "since the plan was created", "label node w1")


def test_takeover(taken: Testbed) -> None:
    take_over(taken)
    assert cluster_id(taken)
    taken.run("status").expect(0, "healthy")
    taken.run("up").expect(0, "Nothing to change")
    assert taken.ssh("cp2", f"cat {VERSION_RECORD}") == __version__


def test_a_playbook_of_the_release_repairs_drift(taken: Testbed) -> None:
    (taken.directory / "up.yml").write_text(released_file(LATEST, "playbooks/up.yml"))
    taken.ssh("w1", "systemctl stop kube-proxy")
    taken.run("playbook", "run", "up.yml").expect(0, "1 change")
    assert taken.ssh("w1", "systemctl is-active kube-proxy") == "active"


def test_the_backup_and_the_history_of_the_release_are_read(life: Life, taken: Testbed) -> None:
    taken.run("backup", "rehearse", "latest", "--identity", str(life.identity)).expect(0, "proven")
    taken.run("history").expect(0, "up")


def test_a_new_worker(testbed: Testbed) -> None:
    testbed.write({})
    testbed.run("up").expect(0, "is ready")
    require_healthy(testbed)


def test_a_backup_is_rehearsed(life: Life) -> None:
    life.testbed.run("backup", "run").expect()
    life.testbed.run("backup", "rehearse", "latest", "--identity", str(life.identity)).expect(0, "proven")


def test_verify(testbed: Testbed) -> None:
    testbed.run("verify").expect(0, "tests passed")
    assert testbed.ssh("cp1", "find /etc/kubernetes/pki ! -user root -o ! -group root") == ""  # CIS 1.1.19


def test_dry_runs_change_nothing(life: Life, internet: Internet) -> None:
    testbed = life.testbed

    def state() -> object:
        nodes = testbed.kubectl("get nodes --output=custom-columns=:metadata.uid,:spec.unschedulable")
        return testbed.on_all(STATE), running_units(testbed), nodes, testbed.inventory.read_text()

    before = state()
    expected = (
        ("up", 0, "Nothing to change"),
        ("certs renew", 0, "Nothing to change"),
        ("certs renew --all", CHANGES, "One host at a time"),
        ("reboot --force --delete-emptydir-data", CHANGES, "Drain w1, evicting"),
        ("node remove w2 --force --delete-emptydir-data", CHANGES, "its node is deleted"),
        ("node replace cp3 --force --delete-emptydir-data", CHANGES, "etcd member"),
        ("node replace cp3", 5, "still part of the cluster"),
        (f"restore --identity {life.identity}", CHANGES, "will be lost"),
        ("restore --undo", 5, "nothing to undo"),
        ("reset", CHANGES, "All its data will be lost"),
        ("backup prune", 0, "would be deleted"),
    )
    with ThreadPoolExecutor(3) as pool:  # a dry run takes no lock
        list(pool.map(lambda one: testbed.run(*one[0].split(), "--dry-run").expect(*one[1:]), expected))
    assert not internet.server.requests
    with internet.reachable():
        upgrade = testbed.run("upgrade", "--to", NEWER, "--force", "--delete-emptydir-data", "--dry-run")
        upgrade.expect(CHANGES, "Drain w1, evicting")
    assert state() == before


def test_a_cluster_that_a_newer_version_changed_is_refused(testbed: Testbed) -> None:
    assert testbed.ssh("cp2", f"cat {VERSION_RECORD}").strip() == __version__
    testbed.ssh("cp2", f"echo 99.0.0 >{VERSION_RECORD}")
    for command in ("plan", "up", "reset --yes", "node remove w2 --yes"):
        testbed.run(*command.split()).expect(5, "last changed by kbootstrap '99.0.0'")
    testbed.run("status").expect(0, "healthy")
    testbed.ssh("cp2", f"rm {VERSION_RECORD}")  # as the hint says
    testbed.require_converged()


def test_logs_and_the_support_bundle_hold_no_keys(testbed: Testbed) -> None:
    log = testbed.run("plan", "--debug").expect(0, "read facts").text
    testbed.run("support-bundle", "--output", "support.tar.gz").expect()
    with tarfile.open(testbed.directory / "support.tar.gz") as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read() for one in archive if one.isfile()}
    assert b"coredns" in files["hosts/cp1/api/pods.txt"]
    assert b"kubelet" in files["hosts/w1/journals/kubelet.service.log"]
    encryption_key = testbed.ssh("cp1", f"grep -Eo -m1 '[A-Za-z0-9+/]{{43}}=' {ENCRYPTION_CONFIG}").strip()
    ca_key = testbed.ssh("cp1", "sed -n 2p /etc/kubernetes/pki/ca.key").strip()
    for name, content in {**files, "--debug": log.encode()}.items():
        assert not [secret for secret in (encryption_key, ca_key) if secret.encode() in content], name
        assert not re.search(rb"BEGIN [A-Z ]*PRIVATE KEY", content), name


DRIFT = {
    "cp1": ("kubectl --namespace=kube-system delete deployment coredns", "coredns"),
    "cp2": ("rm /etc/kubernetes/pki/apiserver-etcd-client.crt", "apiserver-etcd-client"),
    "cp3": ("systemctl stop kube-scheduler", "kube-scheduler.service"),
    "w1": ("sysctl --quiet --write net.ipv4.ip_forward=0", "kernel parameters"),
    "w2": ("rm /etc/containerd/config.toml", "/etc/containerd/config.toml"),
}
"""By host: a command that causes drift, and what the plan must name there."""


def test_drift(testbed: Testbed) -> None:
    for host, (damage, _) in DRIFT.items():
        testbed.ssh(host, damage)
    testbed.run("status").expect(UNHEALTHY, "kube-scheduler")
    planned = testbed.plan()
    for host, (_, name) in DRIFT.items():
        assert any(name in title for title in planned.get(host, ())), (host, planned)
    testbed.run("up").expect(0, "is ready")
    require_healthy(testbed)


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
    """The upgrade is killed once, and resumed as `status` advises. It runs the example of users' tests."""
    testbed.change({"verify": {"tests": [str(directory("inventories") / "tests")]}})
    with internet.reachable():
        testbed.kill_after(("upgrade", "--to", NEWER, "--no-probes"), '"deliver-control-plane"')
    require_reported(testbed, f"upgrade --to {NEWER}", "is unfinished", "`kbootstrap resume` continues it")
    done = testbed.run("resume", "--", "--probes", *PROBES, "--report", "upgrade.html", timeout=1200)
    done.expect(0, f"runs Kubernetes {NEWER}", "user-site")
    require_unnoticed(report(testbed, done, "upgrade"))
    assert versions(testbed) == {NEWER}
    require_healthy(testbed)


def test_backup_and_restore(life: Life) -> None:
    testbed = life.testbed
    [backup] = json.loads(testbed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
    write_after(testbed)
    before = cluster_id(testbed)
    testbed.run("restore", backup, "--identity", str(life.identity), "--yes").expect(0, "restored in")
    require_as_before(testbed)
    assert cluster_id(testbed) == before
    require_healthy(testbed)


def test_reset(life: Life) -> None:
    assert installed_state(life.testbed) != life.bare
    life.testbed.run("reset", "--yes").expect()
    assert installed_state(life.testbed) == life.bare
