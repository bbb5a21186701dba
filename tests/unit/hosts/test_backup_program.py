"""A backup that somebody waits for is limited only while etcd streams its snapshot."""

import re

import pytest

from kbootstrap.errors import Unreachable
from kbootstrap.events import ignore
from kbootstrap.hosts.backup_program import take_backup
from kbootstrap.transport.connection import Result

LINES = ("begin snapshot", "begin compare", "begin encrypt", "demo-1")


class Host:
    name = "cp1"

    def __init__(self, refuses):
        self.refuses, self.history = refuses, []

    def run(self, command, *, timeout=None, on_line=None):
        self.history.append(command)
        if not on_line and self.refuses:
            raise Unreachable("sshd allows no more sessions")
        for line in LINES if on_line else ():
            self.history.append(line)
            on_line(line)
        return Result(self.name, command, 0, "\n".join(LINES).encode(), b"", seconds=0)


@pytest.mark.parametrize("refuses", [False, True])
def test_the_quota_of_its_scope_is_raised_after_the_snapshot(refuses):
    host = Host(refuses)
    assert take_backup(host, ignore) == "demo-1"
    start, *between, raised = host.history[:4]
    [scope] = re.findall(r"--unit=(\S+) --property=CPUQuota=20%", start)
    assert between == ["begin snapshot", "begin compare"]
    assert raised.startswith(f"systemctl set-property --runtime {scope} CPUQuota=100% CPUWeight=20")
