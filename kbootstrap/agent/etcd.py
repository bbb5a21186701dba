"""Requests to an etcd member, through etcdctl."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import Json
from kbootstrap.agent.programs import ProgramError, call, stream
from kbootstrap.agent.system import Failure

ETCD_RAFT_LAG = 1_000
"""How many entries an etcd member may lag. They are read while clients write; at 5,000, it needs a snapshot."""

_START_SECONDS = 30
"""Added to a request's timeout, for etcdctl to start on a busy host."""
_QUORUM_ATTEMPTS = 3
"""Enough to outlast an election."""


class EtcdMember(NamedTuple):
    """The member of `host`. `etcdctl` is a command with credentials; it uses the local member unless `url` is set."""

    host: str
    etcdctl: Sequence[str]
    seconds: int
    url: str = ""

    def call(self, *arguments: object, seconds: int = 0) -> str:
        """Return the output of an etcdctl command. Raises ProgramError."""
        seconds = seconds or self.seconds
        command = (*self.etcdctl, f"--command-timeout={seconds}s", *arguments)
        return call(command, seconds + _START_SECONDS, env={"ETCDCTL_ENDPOINTS": self.url} if self.url else {})

    def query(self, *arguments: str, seconds: int = 0) -> Any:  # noqa: ANN401
        """Return the JSON output of an etcdctl command. Raises Failure."""
        try:
            return json.loads(self.call(*arguments, "--write-out=json", seconds=seconds))
        except ValueError as error:
            raise Failure(f"etcdctl printed no JSON: {error}") from error

    def status(self) -> Json:
        """Return the member's status. Raises Failure."""
        with explained(f"the etcd member of {self.host} does not respond"):
            return dict(self.query("endpoint", "status")[0]["Status"])

    def of_all(self, query: str) -> list[Json]:
        """Return the entries of `etcdctl endpoint QUERY` for all members. Raises Failure if there are none."""
        command = (
            *self.etcdctl,
            f"--command-timeout={self.seconds}s",
            "endpoint",
            query,
            "--cluster",
            "--write-out=json",
        )
        output = bytearray()
        try:
            for chunk in stream(command, self.seconds + _START_SECONDS):
                output += chunk
        except ProgramError:
            if not output:  # it also fails if only some members do
                raise
        try:
            return list(json.loads(output) or ())
        except ValueError as error:
            raise Failure(f"etcdctl printed no JSON: {error}") from error

    def has_quorum(self) -> bool:
        """Whether a linearizable read succeeds, after which the member has all of the cluster's writes up to now."""
        for _ in range(_QUORUM_ATTEMPTS):
            with suppress(Failure):
                self.get("health", "--keys-only")
                return True
        return False

    def get(self, *arguments: str) -> Json:
        """Return the response to `etcdctl get`. Raises Failure."""
        with explained(f"the etcd member of {self.host} does not respond"):
            return dict(self.query("get", *arguments))


def is_leader(status: Json) -> bool:
    """Whether the member with this status leads."""
    return bool(status.get("leader") == status["header"]["member_id"])


def health_problems(entries: Sequence[Json], *, ignores_alarms: bool) -> list[str]:
    """Describe the unhealthy members in the output of `etcdctl endpoint health`.

    etcdctl reports alarms only for members that have served a linearizable read.
    """
    errors = {entry["endpoint"]: entry.get("error", "") for entry in entries if not entry["health"]}
    return [
        f"{endpoint} is unhealthy: {error}"
        for endpoint, error in errors.items()
        if not (ignores_alarms and error.startswith("Active Alarm"))
    ]


def sync_problems(entries: Sequence[Json], members: int) -> list[str]:
    """Describe the output of `etcdctl endpoint status`, unless it has that many members, all voters without a lag."""
    statuses = [entry["Status"] for entry in entries]
    applied = [status.get("raftAppliedIndex", 0) for status in statuses] or [0]
    learners, lag = sum(status.get("isLearner", False) for status in statuses), max(applied) - min(applied)
    if len(statuses) >= members and not learners and lag <= ETCD_RAFT_LAG:
        return []
    return [f"{len(statuses)} of {members} members, {learners} learners, {lag} raft entries apart"]
