"""Locks, SSH checks and command timeouts."""

import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from kbootstrap.errors import LabError
from kbootstrap.lab import command, ssh_check
from kbootstrap.lab.lab import _ssh_timeout
from kbootstrap.lab.lock import locked
from kbootstrap.lab.spec import standard


def test_a_lock_is_exclusive(tmp_path: Path) -> None:
    with locked(tmp_path / "lock", timeout=1), pytest.raises(LabError, match="another process holds"):  # noqa: SIM117
        with locked(tmp_path / "lock", timeout=0.1):
            pass
    with locked(tmp_path / "lock", timeout=0.1):
        pass


def test_a_lock_outlives_its_holder_in_a_child_that_inherited_it(tmp_path: Path) -> None:
    path = tmp_path / "lock"
    with locked(path, timeout=1) as lock:
        child = subprocess.Popen(["sleep", "60"], stdin=lock)
    try:
        with pytest.raises(LabError), locked(path, timeout=0.1):
            pass
        child.send_signal(signal.SIGKILL)
        with locked(path, timeout=1):
            pass
    finally:
        child.kill()
        child.wait()


def test_a_waiter_locks_the_new_file_if_the_old_one_is_removed(tmp_path: Path) -> None:
    path = tmp_path / "lock"
    held = threading.Event()

    def hold_and_remove() -> None:
        with locked(path, timeout=1):
            held.set()
            time.sleep(0.2)
            path.unlink()

    holder = threading.Thread(target=hold_and_remove)
    holder.start()
    held.wait()
    with locked(path, timeout=2) as lock:
        assert os.path.samestat(os.fstat(lock), path.stat())
    holder.join()


@pytest.fixture
def server() -> Iterator[socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as listening:
        yield listening


def endpoint(port: int) -> ssh_check.SshEndpoint:
    return ssh_check.SshEndpoint("h", "127.0.0.1", port, None, Path("/dev/null"))


def send_banner(server: socket.socket, words: bytes) -> None:
    peer, _ = server.accept()
    with peer:
        peer.sendall(words)


def test_a_host_responds_when_its_sshd_sends_a_banner(server: socket.socket) -> None:
    threading.Thread(target=send_banner, args=(server, b"SSH-2.0-x\r\n"), daemon=True).start()
    assert ssh_check.responding([endpoint(server.getsockname()[1])], timeout=5) == {"h"}


def test_another_banner_is_not_a_response(server: socket.socket) -> None:
    threading.Thread(target=send_banner, args=(server, b"220 ftp\r\n"), daemon=True).start()
    assert ssh_check.responding([endpoint(server.getsockname()[1])], timeout=0.3) == set()


def test_no_endpoints_return_immediately() -> None:
    assert ssh_check.responding([], timeout=60) == set()


def test_a_failed_command_is_reported_with_its_output() -> None:
    with pytest.raises(LabError) as failed:
        command.run(["sh", "-c", "echo reason >&2; exit 3"])
    assert (failed.value.output, failed.value.command) == ("reason", "sh -c echo reason >&2; exit 3")


def test_a_hanging_command_times_out() -> None:
    with pytest.raises(LabError, match=r"timed out after 0\.1 s"):
        command.run(["sleep", "60"], timeout=0.1)


def test_missing_binaries_are_reported_by_package(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(LabError) as missing:
        command.require_binaries(vms=())
    assert missing.value.hint == (
        "apt-get update; apt-get install --yes iproute2 mmdebstrap openssh-client systemd-container util-linux"
    )


def test_vms_need_more_binaries(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    with pytest.raises(LabError, match="qemu-system-x86"):
        command.require_binaries(vms=["amd64"])


def test_vms_have_a_longer_ssh_timeout() -> None:
    mixed = standard(control_planes=1, workers=0, load_balancers=2, vm=["lb1"])
    assert _ssh_timeout(mixed, ["cp1", "lb1"], 2.0) == 10.0
    assert _ssh_timeout(mixed, ["cp1", "lb2"], 2.0) == 2.0
