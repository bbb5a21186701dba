"""Becoming root through the real sudo, for a user who exists only in the mount namespace of the test's sshd.

Also through sudo-rs where it is installed, as `sudo-rs`.
"""

import hashlib
import os
import traceback
from collections.abc import Callable
from pathlib import Path

import pytest

from kbootstrap.errors import CommandFailed, KbootstrapError, Unreachable
from kbootstrap.model.cluster import Host, Sudo
from kbootstrap.transport.ssh import connect
from tests.support.ssh.server import refusal
from tests.support.ssh.sudo import PASSWORD, USER, make_sudoer

__all__ = ["make_sudoer"]

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="a mount namespace and a user of its own need root")


def refused(host: Host, password: str = PASSWORD) -> KbootstrapError:
    """The connection error, which must not contain the password."""
    error = refusal(host, sudo_password=lambda _: password)
    assert isinstance(error, Unreachable)
    assert error.host == "cp1"
    assert password not in repr([error.message, error.output, error.hint, *traceback.format_exception(error)])
    return error


BIG = os.urandom(3_000_000)


@pytest.mark.parametrize("defaults", ["!use_pty", "use_pty", "log_input,log_output", "secure_path=/usr/bin"])
@pytest.mark.parametrize("sudo", [Sudo.NOPASSWD, Sudo.PASSWORD])
def test_commands_run_as_root_with_complete_input(make_sudoer: Callable[..., Host], sudo: Sudo, defaults: str) -> None:
    tag = "NOPASSWD: " if sudo is Sudo.NOPASSWD else ""
    host = make_sudoer(f"Defaults {defaults}", f"{USER} ALL=(ALL) {tag}ALL", sudo=sudo)
    connection = connect(host, sudo_password=lambda _: PASSWORD)
    assert connection.run("id -u; echo $LC_ALL; exit 3").stdout == b"0\nC\n"
    assert connection.run_script("cat\nid -u\nexit 4\n").exit_code == 4
    # The digest, not the input back: sudo 1.9.13 with log_output may lose the end of a large output.
    assert connection.run("sha256sum", stdin=BIG).text.split()[0] == hashlib.sha256(BIG).hexdigest()
    with connection.hold("echo held; exec cat >/dev/null") as answer:
        assert answer == "held"
    connection.close()


@pytest.mark.parametrize("make_sudoer", ["hasty"], indirect=True)
def test_nothing_is_sent_together_with_the_password(make_sudoer: Callable[..., Host]) -> None:
    host = make_sudoer(f"{USER} ALL=(ALL) NOPASSWD: ALL", sudo=Sudo.PASSWORD)
    connection = connect(host, sudo_password=lambda _: PASSWORD)
    assert connection.run("id -u; cat", stdin=b"input", timeout=10).stdout == b"0\ninput"
    with connection.hold("echo held; exec cat >/dev/null", timeout=10) as answer:
        assert answer == "held"
    connection.close()


@pytest.mark.parametrize("shell", ["/bin/dash", "/bin/bash"])
def test_an_unneeded_password_does_not_reach_the_command(make_sudoer: Callable[..., Host], shell: str) -> None:
    host = make_sudoer(f"{USER} ALL=(ALL) NOPASSWD: ALL", sudo=Sudo.PASSWORD, shell=shell)
    connection = connect(host, sudo_password=lambda _: PASSWORD)
    assert connection.run("cat", stdin=b"input").stdout == b"input"
    assert connection.run("cat").stdout == b""
    assert connection.run_script("cat; id -u").stdout == b"0\n"
    with connection.hold("cat -u & sleep 0.2; echo held; wait") as answer:
        assert answer == "held"
    connection.close()


def test_a_password_is_in_no_process_list(make_sudoer: Callable[..., Host]) -> None:
    host = make_sudoer(f"{USER} ALL=(ALL) ALL", sudo=Sudo.PASSWORD)
    connection = connect(host, sudo_password=lambda _: PASSWORD)
    listing = connection.run_script("cat /proc/[0-9]*/cmdline /proc/[0-9]*/environ").stdout
    assert PASSWORD.encode() not in listing
    connection.close()


@pytest.mark.parametrize("use_pty", ["use_pty", "!use_pty"])
def test_a_command_is_stopped_on_timeout(make_sudoer: Callable[..., Host], use_pty: str) -> None:
    host = make_sudoer(f"Defaults {use_pty}", f"{USER} ALL=(ALL) NOPASSWD: ALL")
    connection = connect(host)
    with pytest.raises(CommandFailed, match=r"timed out after 0\.5 s"):
        connection.run("sleep 987.1; true", timeout=0.5)
    assert connection.run("pgrep -f '^sleep 987[.]1'").exit_code == 1
    connection.close()


def test_a_wrong_password_is_tried_once(make_sudoer: Callable[..., Host], tmp_path: Path) -> None:
    host = make_sudoer(f"{USER} ALL=(ALL) ALL", sudo=Sudo.PASSWORD)
    error = refused(host, "battery staple")
    assert "rejected the password" in error.message
    assert "try again" in (error.output or "")
    assert (tmp_path / "tries").read_text().splitlines().count("refused") == 1


@pytest.mark.parametrize(
    ("sudoers", "sudo", "message", "hint"),
    [
        (f"{USER} ALL=(ALL) ALL", Sudo.NOPASSWD, "sudo requires a password", "sudo: password"),
        ("# nobody", Sudo.PASSWORD, "not allowed to run all commands", "add to its sudoers"),
        (f"{USER} ALL=(ALL) /bin/true", Sudo.PASSWORD, "not allowed to run all commands", "add to its sudoers"),
        (f"{USER} ALL=(ALL) NOPASSWD: ALL", Sudo.NONE, "not root", "sudo: nopasswd"),
    ],
)
def test_reports_why_it_cannot_become_root(
    make_sudoer: Callable[..., Host], sudoers: str, sudo: Sudo, message: str, hint: str
) -> None:
    error = refused(make_sudoer(sudoers, sudo=sudo))
    assert message in error.message
    assert hint in (error.hint or "")


@pytest.mark.parametrize("make_sudoer", ["sudo"], indirect=True)
def test_reports_that_sudo_requires_a_terminal(make_sudoer: Callable[..., Host]) -> None:
    error = refused(make_sudoer("Defaults requiretty", f"{USER} ALL=(ALL) NOPASSWD: ALL"))
    assert "requiretty" in error.message
    assert "!requiretty" in (error.hint or "")


def test_a_missing_password_is_reported(make_sudoer: Callable[..., Host]) -> None:
    error = refusal(make_sudoer(f"{USER} ALL=(ALL) ALL", sudo=Sudo.PASSWORD))
    assert "no usable password was provided" in error.message
