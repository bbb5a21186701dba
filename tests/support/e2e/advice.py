"""Follow the advice of `status` literally."""

import re
import shlex

from tests.support.e2e import damage
from tests.support.e2e.waiting import wait_until_healthy


def follow(testbed, problem):
    """Run every command in a problem's advice: on its host or the one that it names, or else on a control plane."""
    commands, named = re.findall(r"`([^`]+)`", problem["next"]), re.match(r"on (\w+): ", problem["next"])
    assert commands, problem
    host = problem["where"] if problem["where"] in testbed.nodes else named[1] if named else "cp1"
    for command in commands:
        if command.startswith("kbootstrap "):
            testbed.run(*shlex.split(command)[1:]).expect()
        else:
            testbed.ssh(host, command, timeout=120)


def require_repaired(testbed):
    wait_until_healthy(testbed, seconds=180)
    damage.require_data(testbed)
