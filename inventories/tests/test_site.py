"""An example of your own tests. Copy this directory next to your inventory, and add `verify: {tests: [tests]}`."""

# ruff: noqa: ANN001, ANN201, S101 - written like any testinfra module

import pytest

# Roles, groups or host names. Without this line, the tests run on every host.
testinfra_hosts = ["control-plane", "worker"]


@pytest.mark.parametrize("name", ["bash", "openssh-server"])
def test_package(host, name):
    """The package is installed."""
    assert host.package(name).is_installed


def test_journal(host):
    """The journal is running."""
    assert host.service("systemd-journald").is_running


def test_password_hashes(host):
    """Other users cannot read the password hashes."""
    shadow = host.file("/etc/shadow")
    assert shadow.user == "root"
    assert not shadow.mode & 0o007, "run: chmod o= /etc/shadow"


def test_no_telnet(host):
    """Nothing listens on the telnet port."""
    assert not host.socket("tcp://0.0.0.0:23").is_listening
