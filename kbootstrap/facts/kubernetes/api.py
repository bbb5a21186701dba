"""The base classes of facts that read the API, and the paths of its built-in kinds."""

from abc import abstractmethod
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar, Self

from kbootstrap.facts.fact import Fact, Unknown
from kbootstrap.kube.requests import ApiRequest, ApiResponse, Items, parse_responses, reason, request_script, setup
from kbootstrap.shell import Script

NODES = "/api/v1/nodes"

_K8S_IO_GROUPS = (
    "admissionregistration apiextensions apiregistration certificates coordination discovery events"
    " flowcontrol.apiserver networking node rbac.authorization resource scheduling storage storagemigration"
)
_BUILTIN_GROUPS = {"", "apps", "autoscaling", "batch", "policy", *(f"{name}.k8s.io" for name in _K8S_IO_GROUPS.split())}
"""The built-in API groups, whose objects every apiserver stores."""


class ApiFact[T](Fact[T]):
    """A fact from the responses to API requests. Unless they name another kubeconfig, read it on a control-plane host.

    Facts with the same `batch` share a curl process. Their requests are sent in the order of the timeouts, and the
    first that gets no response ends them. So an API that hangs costs one short timeout, and a long one is only for an
    apiserver that has just responded.
    """

    concurrent = True

    parallel: ClassVar[bool] = False
    """Whether the requests are sent at once. Such a class needs a `batch` of its own."""

    @property
    @abstractmethod
    def requests(self) -> Sequence[ApiRequest]:
        """The requests. A subclass without parameters sets them as a class attribute."""

    @abstractmethod
    def value(self, responses: Sequence[ApiResponse]) -> T:
        """Return the fact's value, from the response to each request."""

    @property
    def batch(self) -> Hashable:
        return ApiFact, *next(((request.server, request.kubeconfig) for request in self.requests), ())

    @staticmethod
    def _in_order(facts: Sequence[ApiFact[Any]]) -> list[ApiRequest]:
        return sorted({request: None for fact in facts for request in fact.requests}, key=lambda one: one.seconds)

    @classmethod
    def setup(cls, facts: Sequence[Self]) -> Sequence[Script]:
        return setup(requests) if (requests := cls._in_order(facts)) else ()

    @classmethod
    def script(cls, facts: Sequence[Self]) -> Script:
        return request_script(requests, parallel=cls.parallel) if (requests := cls._in_order(facts)) else Script()

    @classmethod
    def parse(cls, facts: Sequence[Self], output: bytes) -> Mapping[Self, T | Unknown[T]]:
        requests = cls._in_order(facts)
        responses = dict(zip(requests, parse_responses(requests, output), strict=True))
        values: dict[Self, T | Unknown[T]] = {}
        for fact in facts:
            value = fact.value([responses[request] for request in fact.requests])
            reasons = (reason(one, responses[one]) for one in fact.requests if not responses[one].is_missing)
            values[fact] = Unknown(value, why) if (why := next(filter(None, reasons), "")) else value
        return values


class ApiList[T](ApiFact[T | None]):
    """A fact from one list. It is None if that failed, never empty: steps then remove nothing, and the run warns."""

    subject: ClassVar[str]
    """What is listed, for messages."""

    @abstractmethod
    def from_items(self, listed: Items) -> T:
        """Return the fact's value for the listed objects."""

    def value(self, responses: Sequence[ApiResponse]) -> T | None:
        return self.from_items(responses[0].items) if responses[0].ok else None


@dataclass(frozen=True, slots=True)
class ResponseTo(ApiFact[ApiResponse]):
    """The response to a request that changes nothing."""

    request: ApiRequest

    @property
    def requests(self) -> Sequence[ApiRequest]:
        return (self.request,)

    @property
    def batch(self) -> Hashable:
        """Dry runs may wait for webhooks, and must not delay the reads."""
        is_read = self.request.repeats and not self.request.body
        return super(ResponseTo, self).batch if is_read else (ResponseTo, self.request.seconds)

    def value(self, responses: Sequence[ApiResponse]) -> ApiResponse:
        return responses[0]


def all_ok(responses: Sequence[ApiResponse]) -> bool:
    """Whether every request has succeeded."""
    return all(response.ok for response in responses)


def all_items(responses: Sequence[ApiResponse]) -> list[Mapping[str, Any]]:
    """Return the items of all lists that have arrived."""
    return [item for response in responses for item in response.items]


def conditions(item: Mapping[str, Any]) -> dict[str, Mapping[str, str]]:
    """Return an object's conditions by type."""
    return {condition["type"]: condition for condition in item.get("status", {}).get("conditions") or ()}


def is_builtin(api_version: str) -> bool:
    """Return whether an API version belongs to a built-in group."""
    return api_version.rpartition("/")[0] in _BUILTIN_GROUPS


def list_path(api_version: str, kind: str) -> str:
    """Return the API path that lists all objects of a built-in kind."""
    base = "/api/v1" if api_version == "v1" else f"/apis/{api_version}"
    return f"{base}/{_plural(kind.lower())}"


def _plural(kind: str) -> str:
    """Return the resource name that API paths use for a built-in kind."""
    if kind == "endpoints":
        return kind
    if kind.endswith("s"):
        return f"{kind}es"
    return f"{kind[:-1]}ies" if kind.endswith("y") else f"{kind}s"
