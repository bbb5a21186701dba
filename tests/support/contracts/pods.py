"""Processes of this machine in a cgroup that is named like a pod's."""

import os
import signal
import subprocess
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from tests.support.contracts.volume_world import World
from tests.support.e2e.waiting import wait_until


@dataclass
class Pod:
    """A pod on w1. `manifest` is what the API returns for it."""

    manifest: dict[str, Any]
    cgroup: Path
    job: dict[str, Any]
    """The settings with which the job finds its cgroup, and waits for no other node."""
    processes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    @property
    def is_frozen(self) -> bool:
        [file] = (*self.cgroup.glob("freezer.state"), *self.cgroup.glob("cgroup.freeze"))
        return file.read_text().strip() not in ("THAWED", "0")

    def start(self, *command: object) -> None:
        """Start a process in the pod's container."""
        enter = f'echo $$ >{self.cgroup}/container/cgroup.procs && exec "$@"'
        self.processes.append(subprocess.Popen(["sh", "-c", enter, "sh", *map(str, command)], cwd="/"))

    def stop(self) -> None:
        def kill() -> bool:
            members = (self.cgroup / "container/cgroup.procs").read_text().split()
            for pid in members:
                with suppress(ProcessLookupError):
                    os.kill(int(pid), signal.SIGKILL)
            return not members

        for file in self.cgroup.glob("freezer.state"):
            file.write_text("THAWED")
        wait_until(kill, seconds=60, what="the pod's processes end")
        for process in self.processes:
            process.wait(60)


def cgroup_versions() -> dict[int, Path]:
    """Return the mount points of this machine's hierarchies that have a freezer, by version."""
    mounts = [line.split() for line in Path("/proc/self/mounts").read_text().splitlines()]
    return {
        2 if kind == "cgroup2" else 1: Path(path)
        for _, path, kind, options, *_ in mounts
        if kind == "cgroup2" or (kind == "cgroup" and "freezer" in options.split(","))
    }


@contextmanager
def running_pod(world: World, *claims: str, version: int | None = None) -> Iterator[Pod]:
    """Add a pod that mounts these claims; by default, with the latest version of cgroups."""
    mounts, uid = cgroup_versions(), str(uuid.uuid4())
    if (version := version or max(mounts)) not in mounts:
        pytest.skip(f"this machine has no cgroup v{version}")
    spec = {
        "nodeName": "w1",
        "containers": [{"name": "db", "volumeMounts": [{"name": claim} for claim in claims]}],
        "volumes": [{"name": claim, "persistentVolumeClaim": {"claimName": claim}} for claim in claims],
    }
    world.add("Pod", {"namespace": "shop", "name": "db", "uid": uid}, spec=spec, status={"phase": "Running"})
    cgroup = mounts[version] / f"kbootstrap-test-pod{uid.replace('-', '_')}.slice"
    root = mounts[version] if version == 2 else mounts[version].parent
    pod = Pod(world.objects["Pod"][-1], cgroup, {"cgroups": str(root), "hosts": ("w1",)})
    (cgroup / "container").mkdir(parents=True)
    try:
        yield pod
    finally:
        pod.stop()
        (cgroup / "container").rmdir()
        cgroup.rmdir()
