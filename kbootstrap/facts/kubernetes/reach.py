"""What an apiserver needs beyond etcd: the kubelets, for logs and exec, and the keys of the Secrets."""

import re
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus

from kbootstrap.facts.kubernetes.api import NODES, ApiFact
from kbootstrap.kube.requests import STATUS_TIMEOUT, TEXT, ApiRequest, ApiResponse, quick

NO_RESPONSE = "no response"

_MESSAGE = re.compile(r'"message":"((?:[^"\\]|\\.)*)"')


@dataclass(frozen=True, slots=True)
class KubeletAccess(ApiFact[Mapping[str, str]]):
    """For each of `nodes`, why the host's apiserver cannot reach its kubelet: empty if it can, or NO_RESPONSE."""

    parallel = True

    nodes: tuple[str, ...]

    @property
    def requests(self) -> Sequence[ApiRequest]:
        paths = (f"{NODES}/{name}/proxy/healthz" for name in self.nodes)
        return quick(*paths, accept=TEXT, seconds=STATUS_TIMEOUT - 1)

    @property
    def batch(self) -> Hashable:
        return KubeletAccess

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[str, str]:
        """The bodies come in any order, so one error stands for all."""
        messages = (response.body.get("message") or _message_in(response.text) for response in responses)
        error, known = next(filter(None, messages), ""), {0: NO_RESPONSE, HTTPStatus.OK: ""}
        statuses = zip(self.nodes, (response.status for response in responses), strict=True)
        return {node: known.get(status, error or f"HTTP {status}") for node, status in statuses}


def _message_in(text: str) -> str:
    return match[1].replace('\\"', '"') if (match := _MESSAGE.search(text)) else ""


@dataclass(frozen=True, slots=True)
class SecretsError(ApiFact[str | None]):
    """Why the host's apiserver cannot list the Secrets; empty if it can, None without a response.

    The selector matches none, but the list fails all the same if one cannot be decrypted.
    """

    requests = quick("/api/v1/secrets?fieldSelector=type%3Dnone")

    @property
    def batch(self) -> Hashable:
        """It may hang alone, and must not end the batch of the others."""
        return SecretsError

    def value(self, responses: Sequence[ApiResponse]) -> str | None:
        [response] = responses
        is_busy = response.status in (0, HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.GATEWAY_TIMEOUT)
        return None if is_busy and "transform" not in response.error else response.error
