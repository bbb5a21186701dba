"""Requests to an etcd member, through etcdctl."""

from __future__ import annotations

import json
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from kbootstrap.agent.batch import explained
from kbootstrap.agent.files import Json
from kbootstrap.agent.programs import call
from kbootstrap.agent.system import Failure

_START_SECONDS = 30
"""Added to a request's timeout, for etcdctl to start on a busy host."""
_QUORUM_ATTEMPTS = 3
"""Enough to outlast an election."""


class Member(NamedTuple):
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
