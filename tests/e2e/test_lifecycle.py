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
from tests.e2e.bed import CHANGES, Bed
from tests.e2e.conftest import PREFIX, BedFactory, wait_until
from tests.e2e.observe import installed_state, running_units, vip_holders
from tests.e2e.places.allowlist import not_allowed
from tests.e2e.places.internet import Internet, stand_in
from tests.e2e.probe import Probe, probing
from tests.e2e.releases import LATEST, RELEASE_HOSTS, with_release
from tests.e2e.repairs import require_reported
from tests.e2e.test_restore import require_as_before, require_secret, write_after, write_before
from tests.e2e.test_takeover import take_over
from tests.e2e.test_upgrade import PROBES, report, require_unnoticed, versions
from tests.e2e.versions import NEWER, lab_release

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

    bed: Bed
    identity: Path
    """The private key of the cluster's backups."""
    bare: dict[str, str]
    """What `installed_state` found on the hosts before the installation."""


@pytest.fixture(scope="module")
def internet() -> Iterator[Internet]:
    with stand_in() as running:
        yield running


@pytest.fixture(scope="module")
def life(beds: BedFactory, internet: Internet, tmp_path_factory: pytest.TempPathFactory) -> Life:
    """Five bare hosts."""
    key = pyrage.x25519.Identity.generate()
    identity = tmp_path_factory.mktemp("key") / "age.txt"
    identity.touch(0o600)
    identity.write_text(f"{key}\n")
    bed = beds(
        standard(name=f"{PREFIX}life", subnet=SUBNET, options=RELEASE_HOSTS),
        {"backup": {"recipients": [str(key.to_public())]}},
        **internet.environment(),
    )
    return Life(bed, identity, installed_state(bed))


@pytest.fixture
def bed(life: Life) -> Bed:
    return life.bed


@pytest.fixture(autouse=True)
def _no_internet_is_needed(internet: Internet) -> Iterator[None]:
    """No command even tries to reach the stand-in while it is stopped."""
    yield
    assert not internet.server.requests


@pytest.fixture(scope="module")
def staging(life: Life) -> Bed:
    """The inventory of another cluster, whose only host is w2."""
    spec = life.bed.spec
    hosts = {"w2": spec.hosts["w2"].model_copy(update={"roles": (Role.CONTROL_PLANE,)})}
    return _second_inventory(
        life.bed, "staging", hosts, cluster={"name": "staging", "endpoint": {"vip": str(SUBNET[99])}}
    )


@pytest.fixture(scope="module")
def taken(life: Life) -> Bed:
    """The inventory of the release, without w2.

    The release installs what this version has downloaded, because its pinned digests are not those of the stand-in.
    """
    release = lab_release()
    projects = {entry.project for entry in release.entries.values() if not entry.optional} - {"kubernetes", "agnhost"}
    hosts = {name: host for name, host in life.bed.spec.hosts.items() if name != "w2"}
    return _second_inventory(
        life.bed, "release", hosts, artifacts={"versions": {name: release.versions[name] for name in projects}}
    )


def _second_inventory(bed: Bed, directory: str, hosts: dict[str, HostSpec], **settings: object) -> Bed:
    spec = bed.spec.model_copy(update={"hosts": hosts})
    bed = replace(bed, spec=spec, settings={**bed.settings, **settings}, directory=bed.directory / directory)
    bed.directory.mkdir()
    bed.write({})
    return bed


def require_healthy(bed: Bed) -> None:
    """`status` is healthy, the plan is empty, the Secret is readable, and the application responds on every node."""
    bed.run("status").expect(0, "healthy")
    bed.require_converged()
    require_secret(bed)
    applications.wait_for_answers(bed)


def cluster_id(bed: Bed) -> str:
    """Return the ID that all hosts have, each with its own name."""
    found = {host: json.loads(text) for host, text in bed.on_all("cat /var/lib/kbootstrap/identity.json").items()}
    assert [one["host"] for one in found.values()] == list(found)
    [shared] = {one["id"] for one in found.values()}
    return shared


def test_an_installation_downloads_what_it_needs(staging: Bed, internet: Internet) -> None:
    with internet.reachable():
        staging.run("up").expect(0, "is ready")
        staging.note(internet.summary())
        assert {"cdn.dl.k8s.io", "github.com", "cdn.registry.k8s.io"} <= internet.hosts_asked()
        assert not not_allowed(internet.hosts_asked())
    staging.require_converged()


def test_the_release_creates_the_cluster(taken: Bed) -> None:
    """With data, an application, a backup and a saved plan."""
    released = with_release(taken, LATEST)
    released.run("up").expect(0, "is ready")
    write_before(taken)
    applications.deploy(taken)
    released.run("backup", "run").expect()
    taken.write({"hosts": {"w1": {"labels": {"disk": "fast"}}}})
    released.run("plan", "--out", "released.plan").expect(CHANGES)
    taken.write({})


def test_inventories_that_mix_up_the_clusters_are_refused(bed: Bed, taken: Bed) -> None:
    """The hosts of the release have no identity yet."""
    before = bed.on_all(STATE)
    bed.run("up").expect(5, "w2", "staging")
    taken.write({"cluster": {"name": "staging"}})
    taken.run("reset", "--yes").expect(5, bed.spec.name)
    taken.write({})
    assert bed.on_all(STATE) == before


def test_a_host_leaves_its_cluster(life: Life, staging: Bed) -> None:
    staging.run("reset", "--yes").expect()
    assert installed_state(staging) == {"w2": life.bare["w2"]}


def test_the_saved_plan_of_the_release_is_read(taken: Bed) -> None:
    """The plan is refused as outdated, because the label that it would set is no longer in the inventory."""
    taken.run("up", "--plan", "released.plan").expect(1, "since the plan was created", "label node w1")


def test_takeover(taken: Bed) -> None:
    take_over(taken)
    assert cluster_id(taken)
    taken.run("status").expect(0, "healthy")
    taken.run("up").expect(0, "Nothing to change")
    assert taken.ssh("cp2", f"cat {VERSION_RECORD}") == __version__


def test_the_backup_and_the_history_of_the_release_are_read(life: Life, taken: Bed) -> None:
    taken.run("backup", "rehearse", "latest", "--identity", str(life.identity)).expect(0, "proven")
    taken.run("history").expect(0, "up")


def test_a_new_worker(bed: Bed) -> None:
    bed.write({})
    bed.run("up").expect(0, "is ready")
    require_healthy(bed)


def test_a_backup_is_rehearsed(life: Life) -> None:
    life.bed.run("backup", "run").expect()
    life.bed.run("backup", "rehearse", "latest", "--identity", str(life.identity)).expect(0, "proven")


def test_verify(bed: Bed) -> None:
    bed.run("verify").expect(0, "tests passed")
    assert bed.ssh("cp1", "find /etc/kubernetes/pki ! -user root -o ! -group root") == ""  # CIS 1.1.19


def test_dry_runs_change_nothing(life: Life, internet: Internet) -> None:
    bed = life.bed

    def state() -> object:
        nodes = bed.kubectl("get nodes --output=custom-columns=:metadata.uid,:spec.unschedulable")
        return bed.on_all(STATE), running_units(bed), nodes, bed.inventory.read_text()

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
        list(pool.map(lambda one: bed.run(*one[0].split(), "--dry-run").expect(*one[1:]), expected))
    assert not internet.server.requests
    with internet.reachable():
        upgrade = bed.run("upgrade", "--to", NEWER, "--force", "--delete-emptydir-data", "--dry-run")
        upgrade.expect(CHANGES, "Drain w1, evicting")
    assert state() == before


def test_a_cluster_that_a_newer_version_changed_is_refused(bed: Bed) -> None:
    assert bed.ssh("cp2", f"cat {VERSION_RECORD}").strip() == __version__
    bed.ssh("cp2", f"echo 99.0.0 >{VERSION_RECORD}")
    for command in ("plan", "up", "reset --yes", "node remove w2 --yes"):
        bed.run(*command.split()).expect(5, "last changed by kbootstrap '99.0.0'")
    bed.run("status").expect(0, "healthy")
    bed.ssh("cp2", f"rm {VERSION_RECORD}")  # as the hint says
    bed.require_converged()


def test_logs_and_the_support_bundle_hold_no_keys(bed: Bed) -> None:
    log = bed.run("plan", "--debug").expect(0, "read facts").text
    bed.run("support-bundle", "--output", "support.tar.gz").expect()
    with tarfile.open(bed.directory / "support.tar.gz") as archive:
        files = {one.name.partition("/")[2]: archive.extractfile(one).read() for one in archive if one.isfile()}
    assert b"coredns" in files["hosts/cp1/api/pods.txt"]
    assert b"kubelet" in files["hosts/w1/journals/kubelet.service.log"]
    encryption_key = bed.ssh("cp1", f"grep -Eo -m1 '[A-Za-z0-9+/]{{43}}=' {ENCRYPTION_CONFIG}").strip()
    ca_key = bed.ssh("cp1", "sed -n 2p /etc/kubernetes/pki/ca.key").strip()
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


def test_drift(bed: Bed) -> None:
    for host, (damage, _) in DRIFT.items():
        bed.ssh(host, damage)
    bed.run("status").expect(UNHEALTHY, "kube-scheduler")
    planned = bed.plan()
    for host, (_, name) in DRIFT.items():
        assert any(name in title for title in planned.get(host, ())), (host, planned)
    bed.run("up").expect(0, "is ready")
    require_healthy(bed)


def test_power_cut(bed: Bed) -> None:
    """The VIP holder loses power. The API responds and accepts writes, and the host recovers without `up`."""
    [holder] = vip_holders(bed)
    others = [host for host in bed.control_planes if host != holder]
    probe = Probe(str(bed.spec.vip), 6443, bed.ssh(holder, "cat /etc/kubernetes/pki/ca.crt"))
    with bed.without_power(holder):
        cut = time.monotonic()
        with probing(probe):
            time.sleep(OUTAGE_WATCHED_SECONDS)
        assert probe.outage(cut) <= LONGEST_OUTAGE_SECONDS, probe.summary(cut)
        assert len(vip_holders(bed, others)) == 1
        bed.kubectl("create configmap during-the-power-cut", host=others[0])
        assert holder in bed.run("status").expect(UNHEALTHY).text
    wait_until(lambda: bed.run("status").code == 0, seconds=RECOVERY_SECONDS, what=f"{holder} recovers")
    bed.kubectl("get configmap during-the-power-cut", host=holder)
    require_healthy(bed)


def test_upgrade(bed: Bed, internet: Internet) -> None:
    """The upgrade is killed once, and resumed as `status` advises. It runs the example of users' tests."""
    bed.change({"verify": {"tests": [str(directory("inventories") / "tests")]}})
    with internet.reachable():
        bed.kill_after(("upgrade", "--to", NEWER, "--no-probes"), '"deliver-control-plane"')
    require_reported(bed, f"upgrade --to {NEWER}", "is unfinished", "`kbootstrap resume` continues it")
    done = bed.run("resume", "--", "--probes", *PROBES, "--report", "upgrade.html", timeout=1200)
    done.expect(0, f"runs Kubernetes {NEWER}", "user-site")
    require_unnoticed(report(bed, done, "upgrade"))
    assert versions(bed) == {NEWER}
    require_healthy(bed)


def test_backup_and_restore(life: Life) -> None:
    bed = life.bed
    [backup] = json.loads(bed.run("backup", "run", "--json").expect().out.splitlines()[0]).values()
    write_after(bed)
    before = cluster_id(bed)
    bed.run("restore", backup, "--identity", str(life.identity), "--yes").expect(0, "restored in")
    require_as_before(bed)
    assert cluster_id(bed) == before
    require_healthy(bed)


def test_reset(life: Life) -> None:
    assert installed_state(life.bed) != life.bare
    life.bed.run("reset", "--yes").expect()
    assert installed_state(life.bed) == life.bare
