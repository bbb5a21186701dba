"""Outputs of a real cluster, reused from the recordings for the unit tests of `verify`."""

import json
import re
from functools import cache
from pathlib import Path
from typing import Any

_DIRECTORY = Path(__file__).parents[2] / "tests" / "support" / "verify" / "recorded"
_ADDRESS = re.compile(r"198\.18\.\d+\.\d+")


@cache
def from_api(path: str) -> dict[str, Any]:
    """The recorded response of the API."""
    answers: dict[str, dict[str, Any]] = json.loads((_DIRECTORY / "api.json").read_text())
    return answers[path]


def from_host(command: str) -> str:
    """The recorded output of a control-plane host for this command, or for the same command with another address."""
    return _recorded().get(_ADDRESS.sub("", command), "")


@cache
def _recorded() -> dict[str, str]:
    output = json.loads((_DIRECTORY / "hosts.json").read_text())["cp1"]
    return {_ADDRESS.sub("", command): answer for command, (_, answer, _) in output.items()}


@cache
def listening() -> str:
    """The sockets of a control-plane host as `ss` prints them, marked as owned by kbootstrap."""
    sockets = next(answer for recorded_command, answer in _recorded().items() if recorded_command.startswith("ss "))
    owners = (f"/proc/{pid}/cgroup:0::/system.slice/kubelet.service" for pid in set(re.findall(r"pid=(\d+)", sockets)))
    return "\n".join((*(f"tcp {line}" for line in sockets.splitlines()), *owners))
