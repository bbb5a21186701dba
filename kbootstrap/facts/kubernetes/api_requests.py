"""Requests for single objects of any kind, batched into one curl call, and API discovery to find their paths."""

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from http import HTTPStatus
from typing import Any, NamedTuple, Self

from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import Fact, scaled
from kbootstrap.facts.kubernetes.api import (
    AS_DISCOVERY,
    TRIES,
    items,
    last_json,
    parse_responses,
    with_credentials,
    with_parameter,
)
from kbootstrap.facts.kubernetes.api_query import ApiQuery, Get
from kbootstrap.pki.paths import CA_CERTIFICATE

BATCH_SECONDS = 40
"""Timeout for all requests together, scaled. Shorter than the timeout for a batch of facts."""

_END = re.compile(r"^end of (\d+): (\d+)\n", re.MULTILINE)
"""The line after each response: the request's number and the HTTP status."""

_OPTIONS = f"""\
silent
noproxy = "*"
cacert = "{CA_CERTIFICATE}"
cert = "/dev/fd/3"
"""
"""`next` resets curl's options, so each request repeats them."""

_CONTENT_TYPES = {"POST": "application/json", "PATCH": "application/apply-patch+yaml"}


class Resource(NamedTuple):
    """The API resource of a kind: its plural name, scope and `versions`, with the preferred version first."""

    plural: str
    namespaced: bool
    versions: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Resources(ApiQuery[Mapping[tuple[str, str], Resource] | None]):
    """The kinds that the API serves, by group and kind; None if it does not respond."""

    requests = (Get("/api", AS_DISCOVERY), Get("/apis", AS_DISCOVERY))

    def value(self, output: bytes, now: datetime) -> Mapping[tuple[str, str], Resource] | None:
        core_and_others = [*parse_responses(output)]
        if len(core_and_others) != 2:
            return None
        resources: dict[tuple[str, str], Resource] = {}
        for group in (group for response in core_and_others for group in items(response)):
            for version in group.get("versions") or ():
                for entry in version.get("resources") or ():
                    key = (group.get("metadata", {}).get("name", ""), entry.get("responseKind", {}).get("kind", ""))
                    versions = (*(resources[key].versions if key in resources else ()), version["version"])
                    resources[key] = Resource(entry["resource"], entry["scope"] == "Namespaced", versions)
        return resources


@dataclass(frozen=True, slots=True)
class Response:
    """An API response: its HTTP status and JSON body; status 0 if there was no response."""

    status: int = 0
    body: Mapping[str, Any] = field(default_factory=dict, repr=False)
    text: str = field(default="", repr=False)
    """The last line of a body that is not JSON, such as a log."""

    @property
    def ok(self) -> bool:
        return HTTPStatus.OK <= self.status < HTTPStatus.MULTIPLE_CHOICES

    @property
    def error(self) -> str:
        """The API's reason for a failure; empty after a success, and without a response."""
        return "" if self.ok or not self.status else self.body.get("message") or self.text or f"HTTP {self.status}"


@dataclass(frozen=True, slots=True)
class Request(Fact[Response]):
    """An API request for the URL-encoded `path`. Those of one batch are sent in order.

    Only the smoke test sends requests that change something.
    """

    concurrent = True

    path: str
    method: str = "GET"
    body: str = field(default="", repr=False)
    server: str = ""
    """The URL of one apiserver, instead of that in the host's kubeconfig."""
    seconds: int = 0
    """A timeout of its own, before scaling. With it, the request is sent only once."""
    ends_batch: bool = False
    """Whether the later requests are pointless if it gets no response."""

    @classmethod
    def script(cls, facts: Sequence[Self]) -> str:
        """Return a script that sends the requests. Bodies may hold secrets: a shell built-in writes them to tmpfs."""
        files = [f"printf %s {shlex.quote(entry.body)} >{number}" for number, entry in enumerate(facts) if entry.body]
        config = "next\n".join(entry._config(number) for number, entry in enumerate(facts))
        timeouts = sorted({entry.seconds for entry in facts} - {0})
        edits = ";".join(("s|SERVER|$server|", *(f"s|SECONDS_{one}_|{scaled(one)}|" for one in timeouts)))
        curl = f'printf %s {shlex.quote(config)} | sed "{edits}" | timeout {scaled(BATCH_SECONDS)} {CURL}'
        early = " --fail-early" * all(entry.ends_batch for entry in facts)
        setup = (
            'bodies=$(mktemp -d /dev/shm/kbootstrap.XXXXXXXX) && cd "$bodies" || exit 1',
            """trap 'rm -rf "$bodies"' EXIT; trap 'exit 1' HUP INT TERM PIPE""",
        )
        return "\n".join((*setup, *files, with_credentials(f"{curl}{early} --config -")))

    def _config(self, number: int) -> str:
        lines = [
            f'url = "{self.server or "SERVER"}{with_parameter(self.path, "pretty=0")}"',
            f'request = "{self.method}"',
            f'write-out = "\\nend of {number}: %{{http_code}}\\n"',
            f"max-time = SECONDS_{self.seconds}_" if self.seconds else f"retry = {TRIES - 1}\nretry-delay = 1",
        ]
        if self.body:
            lines += (f'header = "Content-Type: {_CONTENT_TYPES[self.method]}"', f'data-binary = "@{number}"')
        return "\n".join((*lines, _OPTIONS))

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, Response]:
        responses = dict.fromkeys(facts, Response())
        parts = _END.split(output.decode(errors="replace"))
        for text, number, status in zip(parts[::3], parts[1::3], parts[2::3], strict=False):
            fact, line = facts[int(number)], text.rstrip("\n").rpartition("\n")[2]  # others are of failed attempts
            if isinstance(body := last_json(f"{line}\n"), dict):
                responses[fact] = Response(int(status), body)
            elif fact.seconds and not line.startswith("{"):  # which would be JSON that is cut off
                responses[fact] = Response(int(status), text=line)
        return responses


def dry_run(path: str, item: Mapping[str, Any], manager: str) -> Request:
    """Build a dry-run request that returns the object as it would be after a server-side apply of `item`."""
    return Request(
        f"{path}?dryRun=All&force=true&fieldManager={manager}", "PATCH", json.dumps(item, ensure_ascii=False)
    )
