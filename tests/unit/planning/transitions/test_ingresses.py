"""The warnings of `plan` about Ingresses."""

import pytest

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.objects import Ingresses
from kbootstrap.planning.transitions.ingresses import warn_of_ingresses
from tests.support.golden.contexts import TOPOLOGIES


def ingress(*paths: str, of: str | None = "traefik", host: str = "a.test", **annotations: str) -> dict:
    """A path that begins with = is Exact."""
    listed = [{"path": path.lstrip("="), "pathType": "Exact" if path[0] == "=" else "Prefix"} for path in paths]
    spec = {"ingressClassName": of, "rules": [{"host": host, "http": {"paths": listed}}]}
    return {"metadata": {"namespace": "shop", "name": "web", "annotations": annotations}, "spec": spec}


@pytest.mark.parametrize(
    ("ingresses", "warning"),
    [
        ([ingress("/api", "=/api/health")], "prefers the Prefix /api to the Exact path /api/health"),
        ([ingress("/"), ingress("=/ping")], "prefers the Prefix / to the Exact path /ping"),
        ([ingress("/", "=/a/long/path")], None),
        ([ingress("/api", "=/apiary")], None),
        ([ingress("/api"), ingress("=/api/health", host="b.test")], None),
        ([ingress("/api", "=/api/health", of="nginx")], None),
        ([ingress("/api"), ingress("=/api/health", **{"traefik.ingress.kubernetes.io/router.priority": "999"})], None),
        ([ingress("/", of=None)], "without a class: shop/web"),
        ([ingress("/", of=None, **{"kubernetes.io/ingress.class": "traefik"})], None),
    ],
)
def test_warnings(ingresses: list[dict], warning: str | None) -> None:
    notes = []
    warn_of_ingresses(TOPOLOGIES["addons"], {"cp1": Facts({Ingresses(): ingresses})}, notes.append)
    assert [warning in note.text for note in notes] == ([True] if warning else [])
