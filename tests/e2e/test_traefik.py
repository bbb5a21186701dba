"""The ingress controller serves an application by hostname, with its certificate, while Traefik's pods move."""

from collections.abc import Iterator

import pytest
import yaml

from tests.support.e2e.applications import NamedProbe, deploy, external_ca, renew
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.upgrades import PROBES, older, report, require_unnoticed
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until

__all__ = ["older"]

HTTPS_PORT = 30043
MOVED_SECONDS = 240
INGRESS = """\
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  tls: [{hosts: [shop.example.com], secretName: shop}]
  rules:
    - host: shop.example.com
      http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 80}}}}]}
"""
MADE = "ingress/shop secret/shop service/shop service/billing deployment/web configmap/corefile poddisruptionbudget/web"


@pytest.fixture
def with_traefik(shared: Testbed) -> Iterator[Testbed]:
    shared.write({"addons": {"traefik": {}}})
    try:
        shared.run("up").expect()
        yield shared
    finally:
        shared.write({})
        shared.run("up", "--allow-data-loss").expect()


@pytest.fixture
def shop(with_traefik: Testbed) -> Iterator[NamedProbe]:
    """A probe that requests an application by its hostname."""
    testbed, outside = with_traefik, external_ca()
    renew(testbed.directory, outside)
    pair = {f"tls.{suffix}": (testbed.directory / f"shop.{suffix}").read_text() for suffix in ("crt", "key")}
    secret = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "shop"}, "stringData": pair}
    try:
        deploy(testbed)
        testbed.ssh("cp1", "kubectl apply -f -", stdin=f"{yaml.safe_dump(secret)}---\n{INGRESS}")
        vip, ca = str(testbed.spec.vip), outside.certificate.decode()
        yield NamedProbe(vip, HTTPS_PORT, ca, timeout=10, name="shop.example.com")
    finally:
        testbed.kubectl(f"delete --ignore-not-found --wait=false {MADE}")


def test_its_pods_move_and_no_request_is_lost(with_traefik: Testbed, shop: NamedProbe) -> None:
    testbed = with_traefik
    testbed.run("status").expect(0, "traefik: 2 of 2 pods are ready")
    testbed.run("verify").expect(0, "tests passed")

    def answers() -> bool:
        shop.ask()
        return not shop.requests.pop().error

    wait_until(answers, seconds=30, what="the application answers by its name")
    pods = "-n kube-system get pods -l app.kubernetes.io/name=traefik -o jsonpath='{.items[0].spec.nodeName}'"
    moved = f"kubectl -n kube-system rollout status deployment/traefik --timeout={MOVED_SECONDS}s"
    with probing(shop):
        testbed.kubectl("-n kube-system rollout restart deployment/traefik")
        testbed.ssh("cp1", moved, timeout=MOVED_SECONDS + 10)
        node = testbed.kubectl(pods)
        drain = f"kubectl drain {node} --ignore-daemonsets --delete-emptydir-data --timeout={MOVED_SECONDS}s"
        try:
            testbed.ssh("cp1", drain, timeout=MOVED_SECONDS + 10)
        finally:
            testbed.kubectl(f"uncordon {node}")
    testbed.note(f"traefik: {shop.summary(0).splitlines()[0]}")
    assert not shop.failures(), shop.summary(0)
    testbed.require_converged()


def test_an_upgrade_and_its_rollback_cause_no_ingress_downtime(shared: Testbed, older: str) -> None:
    """Runs with the add-ons that applications depend on continuously, and also probes an Ingress."""
    addons = {"traefik": {}, "metrics-server": {}, "local-path": {}, "network-policies": {}}
    shared.write({"addons": addons})
    try:
        shared.run("up").expect()
        for name, way in {"there": ("--to", NEWER), "back": ("--back",)}.items():
            done = shared.run("upgrade", *way, *PROBES, "--report", str(shared.directory / f"{name}.html"))
            found = report(shared, done, name)
            done.expect(0, f"runs Kubernetes {NEWER if name == 'there' else older}")
            require_unnoticed(found, "ingress.traefik")
    finally:
        shared.write({})
        shared.run("up", "--allow-data-loss").expect()
