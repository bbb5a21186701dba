"""Requests for single objects of any kind, batched into one curl call, and API discovery to find their paths."""

import json
import re
import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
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
retry = {TRIES - 1}
retry-delay = 1
cacert = "{CA_CERTIFICATE}"
cert = "/dev/fd/3"
"""
"""`next` resets curl's options, so each request repeats them."""

_DRY_RUN = """\
request = "PATCH"
header = "Content-Type: application/apply-patch+yaml"
data-binary = "@{file}"
"""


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


@dataclass(frozen=True, slots=True)
class Request(Fact[Response]):
    """An API request: a GET of the URL-encoded `path`, or a server-side dry-run apply of the JSON in `dry_run`."""

    concurrent = True

    path: str
    dry_run: str = field(default="", repr=False)
    manager: str = ""

    @classmethod
    def script(cls, facts: Sequence[Self]) -> str:
        """Return a script that sends the requests. Bodies may hold secrets: a shell built-in writes them to tmpfs."""
        files = [
            f"printf %s {shlex.quote(entry.dry_run)} >{number}" for number, entry in enumerate(facts) if entry.dry_run
        ]
        config = "next\n".join(entry._config(number) for number, entry in enumerate(facts))
        curl = f'printf %s {shlex.quote(config)} | sed "s|SERVER|$server|" | timeout {scaled(BATCH_SECONDS)} {CURL}'
        setup = (
            'bodies=$(mktemp -d /dev/shm/kbootstrap.XXXXXXXX) && cd "$bodies" || exit 1',
            """trap 'rm -rf "$bodies"' EXIT; trap 'exit 1' HUP INT TERM PIPE""",
        )
        return "\n".join((*setup, *files, with_credentials(f"{curl} --config -")))

    def _config(self, number: int) -> str:
        query = f"&dryRun=All&force=true&fieldManager={self.manager}" if self.dry_run else ""
        return (
            f'url = "SERVER{self.path}?pretty=0{query}"\n'
            f'write-out = "\\nend of {number}: %{{http_code}}\\n"\n'
            f"{_OPTIONS}{_DRY_RUN.format(file=number) if self.dry_run else ''}"
        )

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, Response]:
        responses = dict.fromkeys(facts, Response())
        parts = _END.split(output.decode(errors="replace"))
        for text, number, status in zip(parts[::3], parts[1::3], parts[2::3], strict=False):
            body = last_json(text.rstrip("\n").rpartition("\n")[2] + "\n")  # earlier lines are from failed attempts
            if isinstance(body, dict):
                responses[facts[int(number)]] = Response(int(status), body)
        return responses


def dry_run(path: str, item: Mapping[str, Any], manager: str) -> Request:
    """Build a dry-run request that returns the object as it would be after applying `item`."""
    return Request(path, json.dumps(item, ensure_ascii=False), manager)
