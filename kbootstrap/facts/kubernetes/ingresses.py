"""Ingresses that were written for ingress-nginx."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from kbootstrap.facts.kubernetes.api import ApiList
from kbootstrap.kube.requests import LIST_TIMEOUT, Items, quick

NGINX_PREFIX = "nginx.ingress.kubernetes.io/"
RESTRICTING_ANNOTATION = f"^{NGINX_PREFIX}(auth-.*|.*-source-range)$"
"""A regular expression for the annotations about authentication, allowlists and denylists."""


class NginxIngress(NamedTuple):
    """An Ingress, with the names of its annotations for ingress-nginx, without their prefix."""

    namespace: str
    name: str
    ingress_class: str
    annotations: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class NginxIngresses(ApiList[Sequence[NginxIngress]]):
    """The Ingresses that have annotations for ingress-nginx. Read on a control-plane host."""

    subject = "Ingresses"
    requests = quick("/apis/networking.k8s.io/v1/ingresses", seconds=LIST_TIMEOUT)

    def from_items(self, listed: Items) -> Sequence[NginxIngress]:
        ingresses = []
        for item in listed:
            metadata = item["metadata"]
            annotations = metadata.get("annotations") or {}
            if names := [key.removeprefix(NGINX_PREFIX) for key in annotations if key.startswith(NGINX_PREFIX)]:
                # Traefik reads the older annotation only where the field is absent (shouldProcessIngress).
                of_class = item["spec"].get("ingressClassName") or annotations.get("kubernetes.io/ingress.class", "")
                ingresses.append(NginxIngress(metadata["namespace"], metadata["name"], of_class, tuple(names)))
        return ingresses
