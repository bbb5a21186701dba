"""Discovery and management of cgroup hierarchies."""

import subprocess
from pathlib import Path

from kbootstrap.lab import cgroups
from kbootstrap.lab.cgroups import Hierarchy, hierarchies

CGROUP = Path("/sys/fs/cgroup")

V1_MOUNTS = """\
27 1 254:0 / / rw,relatime - ext4 /dev/vda rw,discard
31 23 0:28 / /sys/fs/cgroup rw,relatime - tmpfs tmpfs rw,mode=755
32 31 0:29 / /sys/fs/cgroup/cpu,cpuacct rw,relatime - cgroup cgroup rw,cpu,cpuacct
35 31 0:32 / /sys/fs/cgroup/memory rw,relatime - cgroup cgroup rw,memory
40 31 0:37 / /sys/fs/cgroup/systemd rw,relatime - cgroup cgroup rw,xattr,name=systemd
41 31 0:38 / /sys/fs/cgroup/unified rw,relatime - cgroup2 cgroup2 rw,nsdelegate
52 31 0:32 / /elsewhere/memory rw,relatime shared:7 - cgroup cgroup rw,memory
"""
V1_MEMBERSHIP = """\
9:name=systemd:/user.slice
4:memory:/process_api/e652
2:cpu,cpuacct:/
0::/user.slice/session-1.scope
"""


def test_v1_goes_below_the_callers_cgroup_in_every_hierarchy() -> None:
    assert hierarchies(V1_MOUNTS, V1_MEMBERSHIP) == [
        Hierarchy(CGROUP / "cpu,cpuacct", CGROUP / "cpu,cpuacct", unified=False),
        Hierarchy(CGROUP / "memory", CGROUP / "memory/process_api/e652", unified=False),
        Hierarchy(CGROUP / "systemd", CGROUP / "systemd/user.slice", unified=False),
        Hierarchy(CGROUP / "unified", CGROUP / "unified", unified=True),
    ]


def test_v2_goes_below_the_root() -> None:
    mounts = "30 23 0:26 / /sys/fs/cgroup rw,nosuid shared:4 - cgroup2 cgroup2 rw,nsdelegate,memory_recursiveprot\n"
    found = hierarchies(mounts, "0::/user.slice/user-0.slice/session-1.scope\n")
    assert found == [Hierarchy(CGROUP, CGROUP, unified=True)]


def test_a_mount_of_a_subtree_is_resolved() -> None:
    mounts = "35 31 0:32 /docker/1f /sys/fs/cgroup/memory ro master:9 - cgroup cgroup rw,memory\n"
    (found,) = hierarchies(mounts, "4:memory:/docker/1f/inner\n")
    assert found.parent == CGROUP / "memory/inner"


def test_a_machine_without_cgroups_has_no_hierarchy() -> None:
    assert hierarchies("27 1 254:0 / / rw - ext4 /dev/vda rw\n", "") == []


def test_a_reused_pid_is_not_killed() -> None:
    unrelated = subprocess.Popen(["sleep", "60"])
    try:
        cgroups._kill(unrelated.pid, "/kbootstrap-lab-t/")
        assert unrelated.poll() is None
        cgroups._kill(unrelated.pid, ":/")  # every process is somewhere below a root
        assert unrelated.wait(timeout=5) == -9
    finally:
        unrelated.kill()


def test_a_weight_is_a_multiple_of_the_default(tmp_path: Path) -> None:
    (tmp_path / "cpu.shares").write_text("1024")
    cgroups._set_weight(tmp_path, 4)
    assert (tmp_path / "cpu.shares").read_text() == "4096"
    assert not (tmp_path / "cpu.weight").exists()
    cgroups._set_weight(tmp_path, 1000)
    assert (tmp_path / "cpu.shares").read_text() == "262144"
    cgroups._set_weight(tmp_path, 0.25)
    assert (tmp_path / "cpu.shares").read_text() == "256"


def test_a_labs_weight_is_its_number_of_hosts(tmp_path: Path) -> None:
    lab = tmp_path / "kbootstrap-lab-t"
    for host in ("cp1", "cp2"):
        (lab / host).mkdir(parents=True)
    (lab / "cpu.shares").write_text("1024")
    cgroups._create(Hierarchy(tmp_path, tmp_path, unified=False), "t", "lb1", weight=4)
    assert (lab / "cpu.shares").read_text() == "3072"


def test_a_frozen_container_is_thawed_so_that_it_can_die(tmp_path: Path, monkeypatch) -> None:
    states = [tmp_path / "freezer.state", tmp_path / "pod" / "freezer.state"]
    for state in states:
        state.parent.mkdir(exist_ok=True)
        state.write_text("FROZEN")
    monkeypatch.setattr(cgroups, "groups", lambda *_: [tmp_path])
    monkeypatch.setattr(cgroups, "_kill", lambda *_: None)
    monkeypatch.setattr(cgroups, "processes", lambda *_: {7} if states[1].read_text() == "FROZEN" else set())
    cgroups.kill("t", timeout=1)
    assert states[1].read_text() == "THAWED"
