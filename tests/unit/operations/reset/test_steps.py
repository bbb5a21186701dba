"""Reset: its steps, their shell syntax, and the limits of what they delete."""

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.footprint import ALL_UNITS, expected_units
from kbootstrap.engine.plan import host_steps, needed_facts
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import InvalidInput
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.directories import DirectoryEntries
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import Addons
from kbootstrap.model.sections.settings import Endpoint, HostPreparation, Settings
from kbootstrap.operations.reset.data import IS_RELEASED, release
from kbootstrap.operations.reset.steps import PHASES, removable_directories
from kbootstrap.operations.reset.target import IS_MANAGED, Purpose, ResetOptions, Target, target_facts
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import Deleted, MovedAside
from kbootstrap.steps.step import Step
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.local_host import due, make, read_here, shell
from tests.support.preflight_facts import VIP, cluster

CLUSTER = cluster(Settings(endpoint=Endpoint(vip=VIP), host=HostPreparation(swap="disable")))
EVERYTHING = ResetOptions(Purpose.KEEP_DATA, "run", packages=True)
RESET = ResetOptions(Purpose.RESET, "run")
ENTRIES = {
    "/var/lib/etcd": ("member", "notes"),
    "/var/lib/kbootstrap": ("backups",),
    "/etc/kubernetes": ("admin.conf", "pki"),
}


def target(
    options: ResetOptions, of: Cluster = CLUSTER, name: str = "cp1", entries: Mapping[str, tuple[str, ...]] = ENTRIES
) -> Target:
    """An installed host without Docker or other disks, whose directories have these entries."""
    facts = {
        fact: entries.get(str(fact.path), ())
        if isinstance(fact, DirectoryEntries)
        else isinstance(fact, Succeeds) and "docker" not in fact.command and "mountpoint" not in fact.command
        for fact in target_facts(of, of.host(name))
    }
    return Target(of, of.host(name), options, Facts(facts))


def steps(of: Target) -> list[Step]:
    return [step for phase in PHASES.values() for step in phase(of)]


def commands(of: Cluster = CLUSTER, name: str = "cp1") -> list[Command]:
    return [step for step in steps(target(EVERYTHING, of, name)) if isinstance(step, Command)]


def deleted_data(of: Target) -> dict[str, list[str]]:
    return {step.holds: [*map(str, step.paths)] for step in steps(of) if isinstance(step, Deleted) and step.holds}


FORWARDING = [command for command in commands(TOPOLOGIES["lvs-dr"], "lb1") if "IPVS service" in command.title]


def test_playbook_phases_match_the_step_builders() -> None:
    assert [phase.phase for phase in builtin_playbook("reset").phases] == list(PHASES)


def test_every_unit_that_is_installed_is_stopped() -> None:
    for host in CLUSTER.hosts:
        assert set(expected_units(CLUSTER, host)) <= set(ALL_UNITS)


@pytest.mark.parametrize("command", [*commands(), *FORWARDING], ids=lambda command: command.title)
def test_scripts_and_guards_are_valid_shell(command: Command) -> None:
    for text in (command.script, Succeeds.script([Succeeds(command.unless)])):
        result = shell(text, "-n")
        assert result.ok, f"{text}\n{result.errors}"


@pytest.mark.parametrize("purpose", Purpose)
def test_the_other_scripts_and_facts_are_valid_shell(purpose: Purpose) -> None:
    host = target(ResetOptions(purpose, "run"))
    disposals = [step for step in steps(host) if isinstance(step, Deleted | MovedAside)]
    facts = Facts({fact: True for step in disposals for fact in step.needs()})
    changes = [*(step.diff(facts, frozenset()) for step in disposals), release(host, removable_directories(host))]
    assert all(changes)
    for text in (IS_MANAGED.command, IS_RELEASED.command, *(change.script for change in changes if change)):
        result = shell(text, "-n")
        assert result.ok, f"{text}\n{result.errors}"


def with_volumes(directory: Path, purpose: Purpose, *, shared: bool = False) -> Target:
    """A host whose directory of volumes is this machine's `directory`."""
    volumes = {"addons": Addons.model_validate({"local-path": {"path": str(directory), "shared": shared}})}
    of = replace(CLUSTER, settings=CLUSTER.settings.model_copy(update=volumes))
    listing = DirectoryEntries(PurePosixPath(directory))
    return target(ResetOptions(purpose, "run"), of, entries={str(directory): read_here(listing)[listing]})


def steps_within(directory: Path, of: Target) -> list[Step]:
    return [
        step
        for step in steps(of)
        if isinstance(step, Deleted | MovedAside) and all(Path(path).is_relative_to(directory) for path in step.paths)
    ]


@pytest.fixture
def volumes(tmp_path: Path) -> Path:
    directory = tmp_path / "my volumes"
    (directory / "pvc-1_shop_data/a").mkdir(parents=True)
    (directory / "own").touch()
    return directory


def test_volumes_are_deleted_and_other_files_in_their_directory_are_kept(volumes: Path) -> None:
    host = with_volumes(volumes, Purpose.RESET)
    [step] = steps_within(volumes, host)
    assert make(step).losses == (f"delete {volumes}/pvc-1_shop_data (the volume of the claim shop/data)",)
    assert [path.name for path in volumes.iterdir()] == ["own"]
    assert due(step) is None
    assert not steps_within(volumes, with_volumes(volumes, Purpose.RESET))
    assert volumes in removable_directories(host)


def test_the_volumes_of_a_removed_host_are_set_aside(volumes: Path) -> None:
    [step] = steps_within(volumes, with_volumes(volumes, Purpose.REMOVE))
    assert not make(step).losses
    assert sorted(path.name for path in volumes.iterdir()) == ["own", "removed-run"]
    assert (volumes / "removed-run/pvc-1_shop_data/a").is_dir()


@pytest.mark.parametrize(
    ("purpose", "shared"), [(Purpose.KEEP_DATA, False), (Purpose.REPLACE, False), *((one, True) for one in Purpose)]
)
def test_volumes_that_stay_in_place_are_named(volumes: Path, purpose: Purpose, shared: bool) -> None:
    host = with_volumes(volumes, purpose, shared=shared)
    assert not steps_within(volumes, host)
    assert any(str(effect).startswith(f"leave {volumes}") for effect in release(host, ()).effects)


def test_unmanaged_nftables_tables_are_kept(tmp_path: Path) -> None:
    [command] = [command for command in commands() if "nftables" in command.title]
    deleted = tmp_path / "deleted"
    ours = ("kube-proxy", "kbootstrap-lvs", "kbootstrap-handover")
    shown = "".join(f"table ip {name}\\n" for name in (*ours, "kbootstrap-handover-of-others", "filter"))
    nft = f"nft() {{ case $1 in list) printf '{shown}' ;; delete) echo \"$4\" >>{deleted} ;; esac; }}\n"
    assert not shell(nft + command.unless).ok
    assert shell(nft + command.script).ok
    assert deleted.read_text().split() == list(ours)


def test_director_loses_its_ipvs_service() -> None:
    """Only where the API's service is in the table."""
    [command] = FORWARDING
    assert command.script == "ipvsadm --delete-service --tcp-service 198.18.0.100:6443"
    for service, there in (("198.18.0.100:6443", True), ("198.18.0.100:64430", False), ("198.18.0.200:80", False)):
        table = f"ipvsadm() {{ echo '-A -t {service} -s wlc'; }}\n"
        guard = command.unless.replace("/proc/net/ip_vs", "/proc/self")
        assert shell(table + guard).ok is not there
    assert not [one for one in commands(TOPOLOGIES["lvs-dr"], "cp1") if "IPVS service" in one.title]


def test_data_is_kept_only_on_request() -> None:
    data = {
        "etcd's data": ["/var/lib/etcd/member"],
        "the encrypted backups": ["/var/lib/kbootstrap/backups"],
        "the cluster's keys and certificates": ["/etc/kubernetes/pki"],
    }
    assert data.items() <= deleted_data(target(RESET)).items()
    assert not any(isinstance(step, MovedAside) for step in steps(target(RESET)))
    assert not any("packages" in step.title for step in steps(target(RESET)) if isinstance(step, Command))
    kept = steps(target(EVERYTHING))
    moved = [step for step in kept if isinstance(step, MovedAside)]
    assert {step.holds: [*map(str, step.paths)] for step in moved} == data
    assert {str(step.directory) for step in moved} == {"/var/backups/kbootstrap/run"}
    assert not data.keys() & deleted_data(target(EVERYTHING)).keys()
    assert kept.index(moved[-1]) < min(index for index, step in enumerate(kept) if isinstance(step, Deleted))


def test_data_that_the_prompt_has_not_listed_is_moved_aside() -> None:
    host = target(ResetOptions(Purpose.REMOVE, "run", confirmed=frozenset({"etcd's data"})))
    assert deleted_data(host) == {"etcd's data": ["/var/lib/etcd/member"]}
    moved = {str(path) for step in steps(host) if isinstance(step, MovedAside) for path in step.paths}
    assert moved == {"/etc/kubernetes/pki", "/var/lib/kbootstrap/backups"}


def test_facts_are_read_in_one_batch() -> None:
    wanted = host_steps(builtin_playbook("reset"), lambda phase: PHASES[phase.phase](target(RESET, name="w1")))
    assert len(needed_facts(wanted)) >= len(PHASES)


def names(hosts: tuple[Host, ...]) -> list[str]:
    return [host.name for host in hosts]


def test_hosts_are_limited_by_name_and_role() -> None:
    assert names(apply_limit(CLUSTER, [])) == ["cp1", "cp2", "cp3", "w1"]
    assert names(apply_limit(CLUSTER, ["worker", "cp2"])) == ["cp2", "w1"]
    with pytest.raises(InvalidInput, match="w9"):
        apply_limit(CLUSTER, ["w9"])


def test_the_copies_of_an_interrupted_backup_are_deleted(volumes: Path) -> None:
    (volumes / ".backup-copies-w1/pvc-1_shop_data").mkdir(parents=True)
    [step] = steps_within(volumes, with_volumes(volumes, Purpose.REPLACE))
    assert not make(step).losses
    assert sorted(path.name for path in volumes.iterdir()) == ["own", "pvc-1_shop_data"]
