"""The restore scripts, run in the local shell: old data is kept, and interrupted steps resume."""

from pathlib import Path, PurePosixPath
from types import ModuleType, SimpleNamespace

import pytest

from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd import member_setup
from kbootstrap.layouts.layout import Layout
from kbootstrap.operations.restore import own
from kbootstrap.operations.restore import steps as module
from kbootstrap.records.restore_record import RestoreRecord
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import due, shell
from tests.support.preflight_facts import cluster

RUN = "20261121-070000-abcd"
RECORD = RestoreRecord(backup="demo-20261121T060000Z-cp1", run=RUN, began="2026-11-21T07:00:00+00:00")

SYSTEMCTL = """\
#!/bin/sh
echo "$@" >>"$LOG"
[ "$1" = is-active ] && exit 3
exit 0
"""
ETCDUTL = """\
#!/bin/sh
echo "etcdutl $@" >>"$LOG"
for word in "$@"; do
  case $word in --data-dir=*) mkdir -p "${word#*=}/member/snap"; echo restored >"${word#*=}/member/snap/db" ;; esac
done
"""


class World:
    """A host's directory, with stand-ins for systemctl and etcdutl."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.data = directory / "etcd"
        self.log = directory / "log"
        tools = directory / "tools"
        tools.mkdir()
        for name, text in (("systemctl", SYSTEMCTL), ("etcdutl", ETCDUTL), ("chown", "#!/bin/sh\n")):
            (tools / name).write_text(text)
            (tools / name).chmod(0o755)
        monkeypatch.setenv("PATH", f"{tools}:/usr/bin:/bin")
        monkeypatch.setenv("LOG", str(self.log))
        monkeypatch.setattr(etcd, "DATA", PurePosixPath(self.data))
        programs = SimpleNamespace(path=lambda name: tools / name)
        monkeypatch.setattr(member_setup, "ETCD", programs)
        self.aside = self.data / f"before-{RUN}"

    def old_data(self) -> None:
        (self.data / "member").mkdir(parents=True)
        (self.data / "member" / "db").write_text("old")

    @property
    def present(self) -> str:
        """The data that the member would start with."""
        for name in ("db", "snap/db"):
            if (self.data / "member" / name).exists():
                return (self.data / "member" / name).read_text().strip()
        return "nothing"


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> World:
    return World(tmp_path, monkeypatch)


def apply_steps(step: Step) -> bool:
    """Whether there was anything to do."""
    change = due(step)
    if change is None:
        return False
    result = shell(change.script, "-eu")
    assert result.ok, result.errors
    return True


HOST = SimpleNamespace(cluster=cluster(), host=cluster().host("cp2"))


def members():
    return member_setup.member_setups(HOST.cluster, {})


def aside(module: ModuleType = module) -> Step:
    (step,) = module.move_data_aside(HOST, RECORD, members())
    return step  # type: ignore[no-any-return]


def back() -> Step:
    return module.move_data_back(HOST, RECORD, members())


def restored(world: World) -> Step:
    hosts = cluster()
    ctx = SimpleNamespace(cluster=hosts, host=hosts.host("cp2"))
    return module.restore_snapshot(ctx, RECORD, member_setup.member_setups(hosts, {}))  # type: ignore[arg-type]


def test_old_data_are_moved_not_deleted(world: World) -> None:
    world.old_data()
    assert apply_steps(aside())
    assert (world.aside / "member" / "db").read_text() == "old"
    assert world.present == "nothing"
    assert not apply_steps(aside())


def test_a_host_without_data_is_no_problem(world: World) -> None:
    assert apply_steps(aside())
    assert (world.aside / "moved").exists()
    assert not apply_steps(aside())


def test_killed_between_moving_and_writing_the_marker(world: World) -> None:
    world.old_data()
    world.aside.mkdir()
    (world.data / "member").rename(world.aside / "member")
    apply_steps(back())
    assert world.present == "old"
    (world.data / "member").rename(world.aside / "member")
    assert apply_steps(aside())
    assert (world.aside / "member" / "db").read_text() == "old"


def test_restored_data_is_never_mistaken_for_old_data(world: World) -> None:
    world.old_data()
    apply_steps(aside())
    assert apply_steps(restored(world))
    assert world.present == "restored"
    assert not apply_steps(aside())
    assert not apply_steps(restored(world))
    assert (world.aside / "member" / "db").read_text() == "old"


def test_restore_commands_differ_only_in_the_member(world: World) -> None:
    apply_steps(aside())
    apply_steps(restored(world))
    output = world.log.read_text()
    assert f"--initial-cluster-token=demo-{RUN}" in output
    assert "--name=cp2 " in output
    assert (
        "--initial-cluster=cp1=https://198.18.0.11:2380,cp2=https://198.18.0.12:2380,cp3=https://198.18.0.13:2380"
        in output
    )
    assert "--bump-revision=1000000000 --mark-compacted" in output


def test_leftovers_of_a_killed_etcdutl_are_recreated(world: World) -> None:
    apply_steps(aside())
    (world.data / ".restoring" / "member").mkdir(parents=True)
    assert apply_steps(restored(world))
    assert world.present == "restored"


def test_undo_after_a_finished_restore(world: World) -> None:
    world.old_data()
    apply_steps(aside())
    apply_steps(restored(world))
    apply_steps(back())
    assert world.present == "old"
    assert (world.aside / "restored" / "snap" / "db").read_text().strip() == "restored"
    apply_steps(back())
    assert world.present == "old"


@pytest.mark.parametrize("far", ["not begun", "moved aside", "restored"])
def test_undo_after_a_restore_was_killed_at_any_point(world: World, far: str) -> None:
    world.old_data()
    if far != "not begun":
        apply_steps(aside())
    if far == "restored":
        apply_steps(restored(world))
    apply_steps(back())
    apply_steps(back())
    assert world.present == "old"


@pytest.mark.parametrize("undone", [False, True])
def test_a_second_attempt_keeps_the_old_data_for_the_undo(world: World, undone: bool) -> None:
    world.old_data()
    for step in (aside(), restored(world), *([back()] if undone else [])):
        apply_steps(step)
    host, again = ctx(TOPOLOGIES["vip"], "cp2"), RECORD.model_copy(update={"attempt": "again"})
    assert all(
        map(
            apply_steps,
            (*module.move_data_aside(host, again, members()), module.restore_snapshot(host, again, members())),
        )
    )
    assert "-again --bump-revision" in world.log.read_text()
    apply_steps(back())
    assert world.present == "old"


def test_interrupted_undo_resumes(world: World) -> None:
    world.old_data()
    apply_steps(aside())
    apply_steps(restored(world))
    (world.data / "member").rename(world.aside / "restored")
    apply_steps(back())
    assert world.present == "old"


def test_undo_on_a_host_that_had_no_data(world: World) -> None:
    apply_steps(aside())
    apply_steps(restored(world))
    apply_steps(back())
    assert world.present == "nothing"
    assert (world.aside / "restored").is_dir()


def test_members_that_start_together_do_not_wait_for_each_other(
    world: World, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    steps = etcd.etcd(ctx(TOPOLOGIES["vip"], "cp2"))
    unit = next(step for step in steps if isinstance(step, File) and step.path.name == etcd.UNIT)
    (tmp_path / etcd.UNIT).write_bytes(unit.content)
    monkeypatch.setattr(own, "unit_path", lambda name: PurePosixPath(tmp_path / name))
    monkeypatch.setattr(own, "ETCD_DROP_IN", PurePosixPath(tmp_path / "run" / "restore.conf"))
    assert apply_steps(own._skip_corruption_check())
    command = unit.content.decode().partition("ExecStart=")[2].partition("\nExecStartPost")[0]
    assert "InitialCorruptCheck=true" in command
    changed = command.replace("InitialCorruptCheck=true", "InitialCorruptCheck=false")
    assert (tmp_path / "run" / "restore.conf").read_text() == f"[Service]\nExecStart=\nExecStart={changed}\n"
    assert "daemon-reload" in world.log.read_text()


def test_stale_apiserver_leases_are_deleted_before_unfencing(world: World, monkeypatch: pytest.MonkeyPatch) -> None:
    tools = world.log.parent / "tools"
    (tools / "etcdctl").write_text('#!/bin/sh\necho "etcdctl $@" >>"$LOG"\n')
    (tools / "etcdctl").chmod(0o755)
    monkeypatch.setattr(module, "layout_of", lambda _cluster: Layout(etcdctl="etcdctl"))
    monkeypatch.setattr(module, "STAGE", PurePosixPath(world.data / "stage"))
    monkeypatch.setattr(module, "FENCE", PurePosixPath(world.data / "fence.d" / "restore.conf"))
    monkeypatch.setattr(module, "ETCD_DROP_IN", PurePosixPath(world.data / "run" / "restore.conf"))
    for step in module.unfence(ctx(TOPOLOGIES["vip"], "cp2"), RECORD, members()):
        apply_steps(step)
    forgotten, *others = world.log.read_text().splitlines()
    assert forgotten == "etcdctl --command-timeout=10s del --prefix /registry/masterleases/"
    assert others == ["daemon-reload"] * 2  # the fence is removed afterward
