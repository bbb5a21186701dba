"""`status` names the Ingresses whose annotations for ingress-nginx Traefik ignores."""

from kbootstrap.facts.kubernetes.ingresses import NGINX_PREFIX, NginxIngresses
from kbootstrap.health.rules.objects import ignored_annotations
from tests.support.inventories import BASE, InventoryLoader
from tests.support.status.basic import amended, status

ADDONS = "addons: {traefik: {instances: {team: {http_port: 30080, https_port: 30081, namespaces: [team]}}}}\n"
OLD_CLASS = "kubernetes.io/ingress.class"


def ingress(name, of_class, *keys, namespace="shop", **annotations):
    metadata = {
        "namespace": namespace,
        "name": name,
        "annotations": annotations | {NGINX_PREFIX + key: "x" for key in keys},
    }
    return {"metadata": metadata, "spec": {"ingressClassName": of_class} if of_class else {}}


def test_a_failed_list_is_not_an_empty_one(tmp_path):
    (problem,) = ignored_annotations(status(), InventoryLoader(tmp_path).load(BASE + ADDONS).settings)
    assert problem.code == "state-unknown"


def test_only_those_that_an_add_on_serves_are_named(tmp_path):
    listed = [
        ingress("rewritten", "traefik", "rewrite-target"),
        ingress("admin", None, "whitelist-source-range", **{OLD_CLASS: "traefik"}),
        ingress("plain", "traefik"),
        ingress("of-nginx", "nginx", "auth-url", **{OLD_CLASS: "traefik"}),
        ingress("classless", None, "auth-url"),
        ingress("elsewhere", "traefik-team", "auth-url"),
        ingress("own", "traefik-team", "ssl-redirect", namespace="team"),
    ]
    found = amended(status(), objects={"nginx_ingresses": NginxIngresses().from_items(listed)})
    first, second = ignored_annotations(found, InventoryLoader(tmp_path).load(BASE + ADDONS).settings)
    assert "Ingresses shop/admin, shop/rewritten, and" in first.message
    assert first.message.endswith(": whitelist-source-range, rewrite-target")
    assert (second.where, "Ingresses team/own, and" in second.message) == ("traefik-team", True)
    assert ("open to anyone" in first.hint, "open to anyone" in second.hint) == (True, False)
