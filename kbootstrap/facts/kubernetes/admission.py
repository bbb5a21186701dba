"""Whether the API would admit new objects. A server-side dry run passes every webhook, and stores nothing."""

import json
import re
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any, NamedTuple

from kbootstrap.facts.kubernetes.api import ApiFact, list_path
from kbootstrap.facts.kubernetes.pods import RESTRICTED_CONTAINER, RESTRICTED_POD
from kbootstrap.facts.kubernetes.webhooks import CONFIGURATIONS, GROUP
from kbootstrap.kube.requests import OWN_SERVER, ApiRequest, ApiResponse, quick

TIMEOUT_SECONDS = 7
"""When it is asked again, the request outlasts a webhook's longest timeout, 30 s, and so learns the webhook's name."""

_METADATA = {"generateName": "kbootstrap-status-"}
_POD = {
    **RESTRICTED_POD,
    "containers": [{"name": "none", "image": "registry.invalid/none:0", "securityContext": RESTRICTED_CONTAINER}],
}
"""It meets the Pod Security Standard `restricted`, whose denial would precede the validating webhooks."""

_WEBHOOK_FAILED = re.compile(r'failed calling webhook "([^"]+)"')
_WEBHOOK_DENIED = re.compile(r'admission webhook "[^"]+" denied the request')
_BACKEND_FAILED = re.compile(r'\b(Post|Get) "https?://[^"]*": |is forbidden: (an error on the server|the server )')
"""How Go's HTTP client and client-go report a failed request. ImagePolicyWebhook returns that as a denial."""
_LATE = (HTTPStatus.TOO_MANY_REQUESTS, HTTPStatus.GATEWAY_TIMEOUT)


@dataclass(frozen=True, slots=True)
class Admission:
    """The response to a dry run. A policy's denial is no `error`: the cluster does what it was told to."""

    error: str = ""
    denial: str = ""

    @property
    def webhook(self) -> str:
        """The name of the webhook that could not be called, if that is the error."""
        return match[1] if (match := _WEBHOOK_FAILED.search(self.error)) else ""


@dataclass(frozen=True, slots=True)
class DryRunRequest(ApiFact[Admission | None]):
    """The creation of an object as a dry run, by a control-plane host's own apiserver; None without a response."""

    path: str
    manifest: str

    @property
    def requests(self) -> Sequence[ApiRequest]:
        path = f"{self.path}?dryRun=All"
        return (ApiRequest(path, "POST", self.manifest, seconds=TIMEOUT_SECONDS, server=OWN_SERVER, repeats=False),)

    @property
    def batch(self) -> Hashable:
        """A webhook may hang for one kind alone, which must not end the other requests."""
        return self

    def value(self, responses: Sequence[ApiResponse]) -> Admission | None:
        return admission_of(responses[0].body) if responses[0].body else None


def admission_of(response: Mapping[str, Any]) -> Admission | None:
    """Interpret the response to the creation of an object; None if the apiserver was too busy to decide."""
    if response.get("kind") != "Status":
        return Admission()
    code, message = response.get("code", 0), response.get("message", "")
    if _WEBHOOK_DENIED.search(message):  # with any code that the webhook chooses
        return Admission(denial=message)
    if code in _LATE:
        return None
    is_error = code >= HTTPStatus.INTERNAL_SERVER_ERROR or code == HTTPStatus.UNAUTHORIZED
    return Admission(error=message) if is_error or _BACKEND_FAILED.search(message) else Admission(denial=message)


NEW_LEASE = DryRunRequest(
    "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases",
    json.dumps({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": _METADATA}),
)
"""The write on which the leaders depend."""
NEW_POD = DryRunRequest(
    "/api/v1/namespaces/default/pods",
    json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": _METADATA, "spec": _POD}),
)
"""Most webhooks exempt kube-system."""


class WebhookOrigin(NamedTuple):
    """The configuration of a webhook, as KIND/NAME, and the Service or URL that serves it."""

    configuration: str
    backend: str


@dataclass(frozen=True, slots=True)
class WebhookOrigins(ApiFact[Mapping[str, WebhookOrigin]]):
    """The origin of each admission webhook that the API lists, by the webhook's name. Read on a control-plane host."""

    requests = quick(*(list_path(GROUP, kind) for kind in CONFIGURATIONS))

    def value(self, responses: Sequence[ApiResponse]) -> Mapping[str, WebhookOrigin]:
        origins = {}
        for kind, response in zip(map(str.lower, CONFIGURATIONS), responses, strict=True):
            for configuration in response.items:
                for webhook in configuration.get("webhooks") or ():
                    service = webhook["clientConfig"].get("service")
                    backend = "the Service {namespace}/{name}".format(**service) if service else "its URL"
                    origins[webhook["name"]] = WebhookOrigin(f"{kind}/{configuration['metadata']['name']}", backend)
        return origins
