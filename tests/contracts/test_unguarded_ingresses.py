"""The refusal of Ingresses whose restrictions Traefik would ignore, with a real apiserver."""

import json
import shlex

import pytest
from tenacity import retry, stop_after_delay, wait_fixed

from kbootstrap.components.cluster.addon_files import manifests
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.facts.kubernetes.ingresses import NGINX_PREFIX
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.shell import Script
from tests.support.contracts.loopback_cluster import Loopback
from tests.support.golden import contexts

REFUSED = "traefik would serve this Ingress to everybody"
AUTH = {f"{NGINX_PREFIX}auth-url": "https://sso.test"}
DEFAULT_CLASS = {
    "apiVersion": "networking.k8s.io/v1",
    "kind": "IngressClass",
    "metadata": {"name": "traefik", "annotations": {"ingressclass.kubernetes.io/is-default-class": "true"}},
    "spec": {"controller": "traefik.io/ingress-controller"},
}


def apply(api: Loopback, text: str, *options: str) -> str:
    result = api.run_script(
        f"printf %s {shlex.quote(text)} | {kubectl(Script(' '.join(('apply --filename=-', *options))))}"
    )
    return result.text + result.errors


def ingress(name: str, of_class: str | None, annotations: dict[str, str]) -> str:
    spec = {"defaultBackend": {"service": {"name": "web", "port": {"number": 80}}}, "ingressClassName": of_class}
    metadata = {"name": name, "namespace": "default", "annotations": annotations}
    return json.dumps({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec})


@retry(stop=stop_after_delay(30), wait=wait_fixed(0.5), reraise=True)
def expect(api: Loopback, text: str, outcome: str) -> None:
    assert outcome in apply(api, text, "--dry-run=server")


@pytest.fixture(scope="module")
def guarded(loopback: Loopback) -> Loopback:
    api, ctx = loopback, contexts.ctx(contexts.TOPOLOGIES["addons"], "cp1")
    [traefik] = (addon for addon in enabled_addons(ctx.cluster.settings.addons) if addon.name == "traefik")
    [policy] = (text for text in manifests(ctx, traefik).values() if "ValidatingAdmissionPolicy" in text)
    earlier = ingress("old", "traefik", AUTH), ingress("plain", "traefik", {}), ingress("nginx", "nginx", AUTH)
    for text in (json.dumps(DEFAULT_CLASS), *earlier, policy):
        assert "created" in apply(api, text)
    expect(api, ingress("new", "traefik", AUTH), REFUSED)
    return api


@pytest.mark.parametrize(
    ("name", "of_class", "annotations", "outcome"),
    [
        ("new", None, AUTH, REFUSED),
        ("new", None, {"kubernetes.io/ingress.class": "traefik", f"{NGINX_PREFIX}whitelist-source-range": ""}, REFUSED),
        ("new", "nginx", AUTH, "created"),
        ("new", None, {}, "created"),
        ("new", "traefik", {f"{NGINX_PREFIX}rewrite-target": "/", "example.com/auth-url": ""}, "created"),
        ("plain", "traefik", AUTH, REFUSED),
        ("nginx", "traefik", AUTH, REFUSED),
        ("old", "traefik", {**AUTH, "team": "shop"}, "configured"),
    ],
)
def test_only_an_ingress_that_would_become_unguarded_is_refused(guarded, name, of_class, annotations, outcome):
    expect(guarded, ingress(name, of_class, annotations), outcome)
