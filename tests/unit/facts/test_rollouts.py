"""Facts for upgrades and reboots: versions in use, deprecated requests, and whether a reboot is due."""

import os
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from kbootstrap.facts.installed.versions import BinaryVersions, VersionsInUse
from kbootstrap.facts.kubernetes.discovery import DeprecatedRequest, DeprecatedRequests
from kbootstrap.facts.system import boot
from kbootstrap.facts.system.boot import BootState, RebootDue
from kbootstrap.kube.requests import ApiResponse
from kbootstrap.model.versions import Version
from tests.support.local_host import read_here

METRICS = b"""\
apiserver_requested_deprecated_apis{group="",removed_release="",resource="componentstatuses",subresource="",\
version="v1"} 1
apiserver_requested_deprecated_apis{group="",removed_release="",resource="endpoints",subresource="",version="v1"} 1
apiserver_requested_deprecated_apis{group="flowcontrol.apiserver.k8s.io",removed_release="1.37",resource="flowschemas",\
subresource="status",version="v1beta3"} 1
apiserver_requested_deprecated_apis{group="flowcontrol.apiserver.k8s.io",removed_release="1.37",resource="flowschemas",\
subresource="",version="v1beta3"} 1
"""
"""The first two lines were recorded from kube-apiserver 1.36.4."""


def deprecated(metrics):
    return DeprecatedRequests("https://cp1:6443").value([ApiResponse(200, text=metrics.decode())])


def test_requests_for_apis_that_will_be_removed() -> None:
    [found] = deprecated(METRICS)
    assert found == DeprecatedRequest("flowcontrol.apiserver.k8s.io", "v1beta3", "flowschemas", "1.37")
    assert str(found) == "flowschemas in flowcontrol.apiserver.k8s.io/v1beta3, removed in 1.37"
    assert str(DeprecatedRequest("", "v1", "bindings", "1.40")) == "bindings in v1, removed in 1.40"


@pytest.mark.parametrize("metrics", [b"", METRICS[: METRICS.index(b'apiserver_requested_deprecated_apis{group="flow')]])
def test_no_deprecated_requests(metrics: bytes) -> None:
    assert deprecated(metrics) == ()


def test_other_metrics_are_ignored() -> None:
    others = b'# HELP apiserver_requested_deprecated_apis Gauge\napiserver_other{removed_release="1.37"} 2\n'
    assert len(deprecated(others + METRICS)) == 1


@pytest.fixture
def installed(tmp_path: Path) -> Path:
    """A directory with the layout of `/opt/kbootstrap`."""
    for program, version in (("kubelet", "1.37.1"), ("kube-proxy", "1.36.4"), ("kube-scheduler", "somebody-elses")):
        (tmp_path / program / version).mkdir(parents=True)
        (tmp_path / program / "current").symlink_to(version)
    return tmp_path


def test_versions_in_use(installed: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The kubelet's symlink points to a new version while the old process still runs; kube-proxy is stopped."""
    old = installed / "kubelet" / "1.36.4" / "kubelet"
    old.parent.mkdir()
    shutil.copy("/bin/sleep", old)
    systemctl = installed / "systemctl"
    monkeypatch.setenv("PATH", f"{installed}:{os.environ['PATH']}")
    fact = VersionsInUse(str(installed), ("kube-apiserver", "kube-scheduler", "kubelet", "kube-proxy"))
    with subprocess.Popen([old, "60"]) as process:
        shown = f"case $unit in kubelet.service) echo {process.pid} ;; *) echo 0 ;; esac; echo"
        systemctl.write_text(f"#!/bin/sh\nshift 3; for unit; do {shown}; done\n")
        systemctl.chmod(0o755)
        found = read_here(fact)[fact]
        old.unlink()
        assert read_here(fact)[fact] == found  # its binary was removed: ` (deleted)`
        process.kill()
    assert found == {
        "kubelet": BinaryVersions(Version(1, 37, 1), Version(1, 36, 4)),
        "kube-proxy": BinaryVersions(Version(1, 36, 4), None),
    }


def test_a_host_without_managed_binaries(tmp_path: Path) -> None:
    fact = VersionsInUse(str(tmp_path), ("kubelet",))
    assert read_here(fact)[fact] == {}


@pytest.mark.parametrize(
    ("mark", "required", "state"),
    [
        (None, False, BootState("")),
        ("20261121-064233-ab12\n", False, BootState("20261121-064233-ab12")),
        (None, True, BootState("", ("required exists",))),
        ("20261121-064233-ab12\n", True, BootState("20261121-064233-ab12", ("required exists",))),
        ("required\n", False, BootState("required")),
    ],
)
def test_whether_a_reboot_is_due(
    mark: str | None, required: bool, state: BootState, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(boot, "REBOOT_MARKER", tmp_path / "mark")
    monkeypatch.setattr(boot, "REQUIRED", "required")
    monkeypatch.setattr(boot, "KERNELS", tmp_path)
    monkeypatch.setattr(boot, "_PROCESSES", tmp_path)
    monkeypatch.chdir(tmp_path)
    if mark is not None:
        (tmp_path / "mark").write_text(mark)
    if required:
        (tmp_path / "required").touch()
    assert read_here(RebootDue())[RebootDue()] == state


@pytest.mark.parametrize(("seconds", "required"), [(-60, True), (60, False)])
def test_a_kernel_installed_since_boot_requires_a_reboot(
    seconds: int, required: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Debian 12 creates the marker file only if unattended-upgrades is installed."""
    kernel = tmp_path / "vmlinuz-6.1.0-40-amd64"
    kernel.touch()
    os.utime(kernel, (0, 0))  # a package keeps the time at which its files were built
    (tmp_path / "stat").write_text(f"cpu 1 2 3\nbtime {int(time.time()) + seconds}\n")
    monkeypatch.setattr(boot, "REQUIRED", "required")
    monkeypatch.setattr(boot, "KERNELS", tmp_path)
    monkeypatch.setattr(boot, "_PROCESSES", tmp_path)
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(boot, "_STATISTICS", tmp_path / "stat")
    assert read_here(RebootDue())[RebootDue()].reasons == ((f"new kernel {kernel.name}",) if required else ())


@pytest.mark.parametrize(
    ("switched", "reasons"), [(None, ()), ("containerd", (boot.OLD_PODS,)), ("runc", (boot.OLD_PODS,))]
)
def test_pods_that_are_older_than_their_runtime_require_a_reboot(switched, reasons, tmp_path, monkeypatch):
    for name in ("containerd", "runc"):
        (tmp_path / name / "1.0.0").mkdir(parents=True)
        (tmp_path / name / "current").symlink_to("1.0.0")
        os.utime(tmp_path / name / "current", (0, 300 if name == switched else 100), follow_symlinks=False)
    for task, started in (("old", 200), ("older", 150), ("new", 400)):
        (tmp_path / "tasks" / task).mkdir(parents=True)
        (tmp_path / "tasks" / task / "config.json").touch()
        os.utime(tmp_path / "tasks" / task / "config.json", (0, started))
    for name in ("KERNELS", "_PROCESSES", "_RUNTIMES"):
        monkeypatch.setattr(boot, name, tmp_path)
    monkeypatch.setattr(boot, "_TASKS", tmp_path / "tasks")
    monkeypatch.setattr(boot, "REQUIRED", tmp_path / "required")
    assert read_here(RebootDue())[RebootDue()].reasons == reasons


def test_services_that_run_replaced_code_require_a_reboot(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    libc = "r-xp 00026000 fe:01 1234   /usr/lib/x86_64-linux-gnu/libc.so.6"
    processes = [
        ("system.slice/kube-endpoint-nginx.service", "r-xp 00022000 fe:01 99   /usr/sbin/nginx (deleted)"),
        ("init.scope", libc),
        ("system.slice/kube-endpoint-nginx.service", f"{libc} (deleted)"),
        ("kubepods.slice/cri-containerd-2.scope/system.slice/inner.service", f"{libc} (deleted)"),
        ("system.slice/dbus.service", f"{libc} (deleted)"),
        ("system.slice/current.service", libc),
        ("system.slice/data.service", "r--p 00000000 fe:01 5   /usr/lib/locale/locale-archive (deleted)"),
        ("system.slice/java.service", "r-xp 00000000 fe:01 6   /tmp/usr/lib/native.so (deleted)"),
        ("system.slice/containerd.service", "r-xp 00000000 fe:01 7   /opt/kbootstrap/containerd/1/shim (deleted)"),
        ("system.slice/agent.service", f"{libc} (deleted)"),
        ("system.slice/ssh.service", f"{libc} (deleted)"),
        ("kubepods.slice/cri-containerd-1.scope", f"{libc} (deleted)"),
    ]
    for pid, (group, mapping) in enumerate(processes):
        (tmp_path / str(pid)).mkdir()
        (tmp_path / f"{pid}/cgroup").write_text(f"0::/{group}\n")
        (tmp_path / f"{pid}/cmdline").write_text(f"python3\0{boot.ZIPAPP}\0" if "agent" in group else "other")
        (tmp_path / f"{pid}/maps").write_text(f"7f00-7f10 {mapping}\n")
    for name in ("KERNELS", "_PROCESSES"):
        monkeypatch.setattr(boot, name, tmp_path)
    monkeypatch.setattr(boot, "REQUIRED", tmp_path / "required")
    assert read_here(RebootDue())[RebootDue()].reasons == ("old libraries or binaries in dbus, kube-endpoint-nginx",)
