"""What an apiserver needs beyond etcd: the kubelets, for logs and exec, and the keys of the Secrets."""

import re
from collections.abc import Hashable, Mapping
from dataclasses import dataclass
from datetime import datetime
from http import HTTPStatus

from kbootstrap.facts.fact import CommandFact, scaled
from kbootstrap.facts.kubernetes.api import NODES, last_json, request_script
from kbootstrap.facts.kubernetes.api_query import STATUS_TIMEOUT, ApiQuery, quick

NO_RESPONSE = "no response"

_RESULT = re.compile(r"^result (\d+) \S+/nodes/([^/]+)/proxy/", re.MULTILINE)
_MESSAGE = re.compile(r'"message":"((?:[^"\\]|\\.)*)"')


@dataclass(frozen=True, slots=True)
class KubeletAccess(CommandFact[Mapping[str, str]]):
    """For each of `nodes`, why the host's apiserver cannot reach its kubelet: empty if it can, or NO_RESPONSE."""

    concurrent = True

    nodes: tuple[str, ...]

    @property
    def command(self) -> str:
        queries = [f"{NODES}/{name}/proxy/healthz" for name in self.nodes]
        options = (
            rf"--parallel --max-time {scaled(STATUS_TIMEOUT - 1)} --write-out '\nresult %{{http_code}} %{{url}}\n'"
        )
        return request_script(queries, seconds=STATUS_TIMEOUT, local=True, options=options)

    def value(self, output: bytes) -> Mapping[str, str]:
        """The bodies come in any order, so one error stands for all."""
        text = output.decode(errors="replace")
        error = match[1].replace('\\"', '"') if (match := _MESSAGE.search(text)) else ""
        known = {0: NO_RESPONSE, HTTPStatus.OK: ""}
        results = {node: known.get(int(code), error or f"HTTP {code}") for code, node in _RESULT.findall(text)}
        return dict.fromkeys(self.nodes, NO_RESPONSE) | results


@dataclass(frozen=True, slots=True)
class SecretsError(ApiQuery[str | None]):
    """Why the host's apiserver cannot list the Secrets; empty if it can, None without a response.

    The selector matches none, but the list fails all the same if one cannot be decrypted.
    """

    is_probe = True
    requests = quick("/api/v1/secrets?fieldSelector=type%3Dnone")

    @property
    def batch(self) -> Hashable:
        """It may hang alone, and must not end the batch of the others."""
        return SecretsError

    def value(self, output: bytes, now: datetime) -> str | None:
        response = last_json(output.decode(errors="replace"))
        if not isinstance(response, dict):
            return None
        message: str = response.get("message", "")
        is_busy = response.get("code") in (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.GATEWAY_TIMEOUT)
        return None if is_busy and "transform" not in message else message
