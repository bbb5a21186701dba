"""Reset: its steps, their shell syntax, and the limits of what they delete."""

from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.footprint import ALL_UNITS, expected_units
from kbootstrap.engine.plan import host_steps, needed_facts
from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import InvalidInput
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.addons import Addons
from kbootstrap.model.sections.settings import Endpoint, HostPreparation, Settings
from kbootstrap.operations.reset.steps import PHASES, ResetOptions, delete_directories, managed_host_guard
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.steps.command import Command
from kbootstrap.steps.step import Step
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.local_host import due, make, shell
from tests.support.preflight_facts import VIP, cluster

CLUSTER = cluster(Settings(endpoint=Endpoint(vip=VIP), host=HostPreparation(swap="disable")))
EVERYTHING = ResetOptions(kept=PurePosixPath("/var/backups/kbootstrap/run"), packages=True)


def steps(removal: ResetOptions = EVERYTHING, of: Cluster = CLUSTER, name: str = "cp1") -> list[Step]:
    return [step for phase in PHASES.values() for step in phase(of, of.host(name), removal)]


def commands(of: Cluster = CLUSTER, name: str = "cp1") -> list[Command]:
    return [step for step in steps(EVERYTHING, of, name) if isinstance(step, Command)]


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


def test_managed_host_guard_is_valid_shell() -> None:
    for removal in (EVERYTHING, ResetOptions()):
        assert shell(managed_host_guard(removal).command, "-n").ok


def test_volumes_are_deleted_and_other_files_in_their_directory_are_kept(tmp_path: Path) -> None:
    directory = tmp_path / "my volumes"
    volumes = {"addons": Addons.model_validate({"local-path": {"path": str(directory)}})}
    of = replace(CLUSTER, settings=CLUSTER.settings.model_copy(update=volumes))
    title = "delete the applications' volumes"
    [command] = [step for step in steps(ResetOptions(), of) if isinstance(step, Command) and step.title == title]
    assert title not in {step.title for step in commands(of)}  # --keep-data
    assert due(command) is None
    (directory / "pvc-1_shop_data/a").mkdir(parents=True)
    (directory / "own").touch()
    make(command)
    assert [path.name for path in directory.iterdir()] == ["own"]
    assert due(command) is None
    (directory / "own").unlink()
    make(command)
    assert not directory.exists()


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
    titles = [step.title for step in steps(ResetOptions()) if isinstance(step, Command)]
    assert not any("move etcd's data" in title or "packages" in title for title in titles)
    kept = [step.title for step in steps() if isinstance(step, Command)]
    assert "move etcd's data, the keys and the backups to /var/backups/kbootstrap/run" in kept
    assert kept.index("delete the data") > kept.index(
        "move etcd's data, the keys and the backups to /var/backups/kbootstrap/run"
    )


def test_facts_are_read_in_one_batch() -> None:
    wanted = host_steps(
        builtin_playbook("reset"), lambda phase: PHASES[phase.phase](CLUSTER, CLUSTER.host("w1"), ResetOptions())
    )
    assert len(needed_facts(wanted)) >= len(PHASES)


def test_directories_are_emptied_idempotently(tmp_path: Path) -> None:
    outside = tmp_path / "outside"
    outside.mkdir()
    (outside / "precious").touch()
    ours, missing = tmp_path / "our own", tmp_path / "missing"
    (ours / "deep" / "er").mkdir(parents=True)
    (ours / "deep" / "file").touch()
    (ours / "link").symlink_to(outside)
    step = delete_directories("delete", (PurePosixPath(ours), PurePosixPath(missing)))
    make(step)
    assert not ours.exists()
    assert (outside / "precious").exists()
    assert due(step) is None


def test_empty_directory_is_removed_too(tmp_path: Path) -> None:
    empty = tmp_path / "empty"
    empty.mkdir()
    make(delete_directories("delete", (PurePosixPath(empty),)))
    assert not empty.exists()


def names(hosts: tuple[Host, ...]) -> list[str]:
    return [host.name for host in hosts]


def test_hosts_are_limited_by_name_and_role() -> None:
    assert names(apply_limit(CLUSTER, [])) == ["cp1", "cp2", "cp3", "w1"]
    assert names(apply_limit(CLUSTER, ["worker", "cp2"])) == ["cp2", "w1"]
    with pytest.raises(InvalidInput, match="w9"):
        apply_limit(CLUSTER, ["w9"])
