"""The add-on metallb: every Service of type LoadBalancer has an address. A live check tests a new one."""

from kbootstrap.verify.support.kube import Kube
from kbootstrap.verify.support.manifests import PREFIX


def test_addresses(api: Kube) -> None:
    """No Service of type LoadBalancer is waiting for an address."""
    pending = [
        f"{item['metadata']['namespace']}/{item['metadata']['name']}"
        for item in api.items("/api/v1/services", fieldSelector="spec.type=LoadBalancer")
        if not item["status"].get("loadBalancer", {}).get("ingress")
        if "loadBalancerClass" not in item["spec"] and not item["metadata"]["namespace"].startswith(PREFIX)
    ]
    assert pending == [], "`kubectl describe service` shows why; the pools may be exhausted"
