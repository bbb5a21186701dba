"""What prevents a restore, and what a restore would lose."""

from dataclasses import replace
from datetime import timedelta

import pytest

from kbootstrap.backups.archives.errors import WrongVersion
from kbootstrap.backups.serving.versions import require_versions
from kbootstrap.errors import InvalidInput, PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.etcd import MemberStatus
from kbootstrap.facts.system.disks import FileSystem
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.hosts.remaining import cluster_without
from kbootstrap.operations.restore.own import OwnInstallation
from kbootstrap.operations.restore.validation import SPACES, STATUS, estimate_loss, require_free_space
from kbootstrap.records.restore_record import DONE, IN_PROGRESS, RestoreRecord, last_restore
from tests.support.backup_files import BACKUP, MADE, MIB, RELEASE, manifest
from tests.support.preflight_facts import cluster


@pytest.mark.parametrize("kubernetes", ["1.36.4", "1.36.0", "1.35.3", "1.36.9"])
def test_same_and_previous_minor_versions_are_accepted(kubernetes: str) -> None:
    require_versions(manifest(kubernetes=kubernetes), cluster(), RELEASE)


@pytest.mark.parametrize("changed", [{"kubernetes": "1.37.0"}, {"etcd": "3.4.9"}, {"etcd": "3.7.0"}])
def test_other_versions_are_rejected(changed: dict[str, str]) -> None:
    with pytest.raises(WrongVersion, match=next(iter(changed.values()))) as error:
        require_versions(manifest(**changed), cluster(), RELEASE)
    assert "{}: {}".format(*changed, *changed.values()) in str(error.value.hint)


@pytest.mark.parametrize(("version", "advice"), [("1.34.1", "`kubernetes: 1.35."), ("1.33.4", "kubeadm's packages")])
def test_no_version_is_advised_that_kbootstrap_cannot_install(version: str, advice: str) -> None:
    with pytest.raises(WrongVersion) as error:
        require_versions(manifest(kubernetes=version), cluster(), RELEASE)
    assert advice in error.value.hint


def disk_facts(data: tuple[str, int], stage: tuple[str, int]) -> dict[str, Facts]:
    spaces = [
        FileSystem(mount, 100 * MIB, free * MIB, None, read_only=False, occupied=True) for mount, free in (data, stage)
    ]
    return {name: Facts(dict(zip(SPACES.values(), spaces, strict=True))) for name in ("cp1", "cp2", "cp3")}


@pytest.mark.parametrize(
    ("data", "stage", "fits"),
    [
        (("/", 456), ("/", 456), True),
        (("/", 455), ("/", 455), False),
        (("/var/lib/etcd", 356), ("/", 356), True),
        (("/var/lib/etcd", 355), ("/", 10_000), False),
        (("/var/lib/etcd", 10_000), ("/", 355), False),
    ],
)
def test_free_space_is_counted_by_file_system(data: tuple[str, int], stage: tuple[str, int], fits: bool) -> None:
    seen = disk_facts(data, stage)
    if fits:
        require_free_space(manifest().db_bytes, seen, cluster(), OwnInstallation().data_space)
        return
    with pytest.raises(PreflightFailed) as error:
        require_free_space(manifest().db_bytes, seen, cluster(), OwnInstallation().data_space)
    assert {problem.message.partition(":")[0] for problem in error.value.problems} == {"cp1", "cp2", "cp3"}


def member(revision: int, cluster_id: int = 0xCDF818194E3A8C32) -> MemberStatus:
    return MemberStatus(1, 1, "3.6.16", revision, 2, 10, 10, 1, 1, learner=False, alarms=(), cluster=cluster_id)


def member_facts(*states: MemberStatus | None) -> dict[str, Facts]:
    return {name: Facts({STATUS: state}) for name, state in zip(("cp1", "cp2", "cp3"), states, strict=True)}


def test_loss_is_reported_in_revisions() -> None:
    result = estimate_loss(
        manifest(), member_facts(member(1200), None, member(1234)), cluster(), MADE + timedelta(hours=2)
    )
    assert (result.revisions, result.running, result.age_seconds) == (234, True, 7200)


def test_loss_is_unknown_when_the_cluster_is_down() -> None:
    result = estimate_loss(manifest(), member_facts(None, None, None), cluster(), MADE)
    assert (result.revisions, result.running) == (None, False)


def test_loss_is_unknown_when_only_an_emptied_member_responds() -> None:
    assert estimate_loss(manifest(), member_facts(member(7), None, None), cluster(), MADE).revisions is None


def test_loss_is_unknown_when_only_a_member_without_quorum_responds() -> None:
    result = estimate_loss(manifest(), member_facts(replace(member(1000), leader=0), None, None), cluster(), MADE)
    assert (result.revisions, "0 more revisions, but no quorum" in result.why_unknown) == (None, True)


def test_revisions_of_a_recreated_etcd_cannot_be_compared() -> None:
    result = estimate_loss(manifest(), member_facts(member(5000, 7), member(5000, 7), None), cluster(), MADE)
    assert (result.revisions, result.running) == (None, True)


def record_facts(record: RestoreRecord | None, ended: RestoreRecord | None = None) -> Facts:
    def stat(value: RestoreRecord | None) -> PathStat:
        return ABSENT if value is None else PathStat("file", content=value.model_dump_json().encode())

    return Facts({PathState(IN_PROGRESS): stat(record), PathState(DONE): stat(ended)})


RECORD = RestoreRecord(backup=BACKUP, run="20261121-070000-abcd", began="2026-11-21T07:00:00+00:00")


def test_the_marker_of_an_abandoned_host_is_ignored_after_a_later_restore() -> None:
    later = RECORD.model_copy(update={"began": "2026-11-21T07:05:00+00:00"})
    assert last_restore([record_facts(RECORD), record_facts(None, RECORD), Facts()], IN_PROGRESS) == RECORD
    assert last_restore([record_facts(RECORD), record_facts(None, later)], IN_PROGRESS) is None


def test_hosts_are_abandoned_by_name() -> None:
    assert [host.name for host in cluster_without(cluster(), ("cp2", "w1")).hosts] == ["cp1", "cp3"]
    with pytest.raises(InvalidInput, match="no host is named cp9"):
        cluster_without(cluster(), ("cp9",))
    with pytest.raises(InvalidInput, match="no control-plane host or no etcd host is left"):
        cluster_without(cluster(), ("cp1", "cp2", "cp3"))
    assert replace(cluster(), hosts=()).hosts == ()
