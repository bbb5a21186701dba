"""A wiped member rejoins wherever an earlier attempt stopped. Real shell, fake etcd and systemd."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.etcd.joining import JoiningMember
from kbootstrap.shell import sh

pytestmark = pytest.mark.slow

URL = "https://198.18.0.13:2380"
FAKE_COMMANDS = """\
#!{python} -IS
import json, pathlib, sys
name, words = pathlib.Path(sys.argv[0]).name, [word for word in sys.argv[1:] if not word.startswith("--")]
root = pathlib.Path({directory!r})
state = json.loads((root / "state.json").read_text())
state["calls"] += 1
if state["calls"] == state["dies_at"]:
    (root / "state.json").write_text(json.dumps(state))
    sys.exit("killed")
members = state["members"]
if words[:2] == ["member", "list"]:
    for one in members:
        print(", ".join([one["id"], one["state"], one["name"], one["url"], "", one["learner"]]))
elif words[:2] == ["member", "remove"]:
    state["members"] = [one for one in members if one["id"] != words[2]]
elif words[:2] == ["member", "add"]:
    assert not any(one["url"] == {url!r} for one in members), "added twice"
    new = {{"id": "abc" + str(state["calls"]), "state": "unstarted", "name": "", "url": {url!r}, "learner": "true"}}
    members.append(new)
elif words[:2] == ["member", "promote"]:
    for one in members:
        if one["id"] == words[2]:
            one["learner"] = "false"
elif name == "systemctl" and words == ["start", "etcd.service"]:
    for one in members:
        if one["url"] == {url!r} and one["state"] == "unstarted" and "existing" in (root / "initial.env").read_text():
            assert not (root / "marker").exists(), "the guard refuses"
            one.update(state="started", name="cp3")
            (root / "data/member").mkdir(parents=True)
(root / "state.json").write_text(json.dumps(state))
"""


@dataclass
class World:
    """Three members, of which the third has lost its data."""

    directory: Path

    def __post_init__(self) -> None:
        commands = self.directory / "bin"
        commands.mkdir()
        for name in ("etcdctl", "systemctl", "sleep"):
            text = FAKE_COMMANDS.format(python=sys.executable, directory=str(self.directory), url=URL)
            (commands / name).write_text(text)
            (commands / name).chmod(0o755)
        members = [
            {"id": f"{number}", "state": "started", "name": f"cp{number}", "url": f"https://198.18.0.1{number}:2380",
             "learner": "false"}
            for number in (1, 2, 3)
        ]  # fmt: skip
        self.state(members=members, calls=0, dies_at=-1)
        (self.directory / "initial.env").write_text("ETCD_INITIAL_CLUSTER_STATE=new\n")
        (self.directory / "marker").touch()
        (self.directory / "data").mkdir()

    def state(self, **changes: object) -> dict[str, object]:
        file = self.directory / "state.json"
        state = {**(json.loads(file.read_text()) if file.exists() else {}), **changes}
        file.write_text(json.dumps(state))
        return state

    def run(self, *, dies_at: int = -1) -> int:
        self.state(calls=0, dies_at=dies_at)
        directory = PurePosixPath(self.directory)
        seconds = 60 if dies_at < 0 else 3  # only an attempt that dies can wait for its deadline
        own = JoiningMember(
            "cp3",
            URL,
            ("https://198.18.0.11:2379",),
            after=sh(t"echo ETCD_INITIAL_CLUSTER_STATE=new >{directory}/initial.env"),
            admitted_seconds=seconds,
            caught_up_seconds=seconds,
            data=directory / "data",
            marker=directory / "marker",
            initial=directory / "initial.env",
            commands=directory / "bin",
        )
        text = own.replacement().encode()
        path = f"{self.directory / 'bin'}:{os.environ['PATH']}"
        return subprocess.run(["sh"], input=text, env={"PATH": path}, check=False, capture_output=True).returncode

    def require_joined(self) -> None:
        members = self.state()["members"]
        assert isinstance(members, list)
        assert [(one["name"], one["state"], one["learner"]) for one in members] == [
            (name, "started", "false") for name in ("cp1", "cp2", "cp3")
        ]
        assert (self.directory / "initial.env").read_text() == "ETCD_INITIAL_CLUSTER_STATE=new\n"


@pytest.fixture
def world(tmp_path: Path) -> World:
    return World(tmp_path)


def test_the_member_joins_as_a_learner_and_is_promoted(world: World) -> None:
    assert world.run() == 0
    world.require_joined()


@pytest.mark.parametrize("dies_at", range(1, 9))
def test_an_attempt_that_stops_anywhere_can_be_resumed(world: World, dies_at: int) -> None:
    world.run(dies_at=dies_at)
    world.run()
    world.require_joined()


def test_a_healthy_member_is_left_alone(world: World) -> None:
    world.run()
    before = world.state()["members"]
    assert world.run() == 0
    assert world.state()["members"] == before
