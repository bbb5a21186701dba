"""`PROGRAM ARGUMENT...`: run iptables-restore or ip6tables-restore for kube-router, and update the gate."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterable, Sequence
from contextlib import suppress

from kbootstrap.agent.policies.config import Config
from kbootstrap.agent.policies.gate import FAMILIES, gate, removal
from kbootstrap.agent.policies.sync import read_sync
from kbootstrap.agent.programs import ProgramError, run, stream
from kbootstrap.agent.system import read, remove, write

_RESTORE_SCALE = 12
"""Thousands of policies take longer than a quick program."""
_IDLE_SECONDS = 30
"""The longest pause, and so the longest delay of a first policy if the watch's apiserver dies silently."""


def main(config: Config, arguments: Sequence[str]) -> None:
    """Restore the rules on standard input. At no time is a pod admitted that the kernel's rules do not cover."""
    if "--help" in arguments:  # kube-router looks there for --wait
        os.execvp(arguments[0], [*arguments])  # noqa: S606
    family = "ip6" if arguments[0] == "ip6tables-restore" else "ip"
    sync, record = read_sync(sys.stdin.read()), f"{config.directory}/{family}"

    def admit(pods: Iterable[str]) -> None:
        run("nft", "-f", "-", scale=config.scale, stdin=gate(family, config.bridge, config.pod_cidrs, pods))

    before = set(read(record).split())
    if sync.pods is not None and before - sync.pods:
        admit(before & sync.pods)
    run(*arguments, scale=config.scale * _RESTORE_SCALE, stdin=sync.rules)
    if sync.pods is not None:
        remove(config.no_policies)
        admit(sync.pods)
    elif not os.path.exists(config.no_policies):
        run("nft", "-f", "-", scale=config.scale, stdin="".join(map(removal, FAMILIES)))
        write(config.no_policies, "")
    write(record, " ".join(sync.pods or ()))
    if sync.pods is None and family == "ip":
        _await_policy(config)


def _await_policy(config: Config) -> None:
    """Keep kube-router waiting while there is no policy. It would run dozens of programs for each event of any pod."""
    with suppress(ProgramError):
        next(stream(config.watch, _IDLE_SECONDS), None)
