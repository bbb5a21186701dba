"""The ingress controller serves an application by hostname, with its certificate, while Traefik's pods move."""

from collections.abc import Iterator

import pyrage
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
UNGUARDED = (
    "-n legacy create ingress wiki --rule=wiki.example.com/=wiki:80"
    " --annotation=nginx.ingress.kubernetes.io/auth-url=https://sso.example.com"
)
REFUSED = "traefik would serve this Ingress to everybody"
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


def test_an_ingress_that_needs_authentication_is_neither_admitted_nor_restored(with_traefik: Testbed) -> None:
    testbed, key, identity = with_traefik, pyrage.x25519.Identity.generate(), with_traefik.directory / "ingress.key"
    identity.touch(0o600)
    identity.write_text(str(key))

    def creating(*options: str) -> str:
        return testbed.kubectl(f"{UNGUARDED} {' '.join(options)} 2>&1 || true")

    testbed.kubectl("create namespace legacy")
    try:
        assert REFUSED in creating()
        testbed.kubectl("delete validatingadmissionpolicybinding traefik-annotations.kbootstrap.io")
        wait_until(lambda: "created" in creating(), seconds=30, what="the Ingress is admitted, as by earlier releases")
        testbed.run("verify").expect(7, "The API refuses an Ingress that asks for authentication")
        testbed.change({"backup": {"recipients": [str(key.to_public())], "schedule": "off"}})
        testbed.run("up").expect()
        testbed.run("status").expect(0, "legacy/wiki")
        testbed.kubectl("-n legacy create service clusterip wiki --tcp=80")
        testbed.kubectl("-n legacy create ingress plain --rule=plain.example.com/=wiki:80")
        testbed.run("backup", "run").expect()
        testbed.ssh("cp1", "kubectl delete namespace legacy")
        restore = testbed.run("restore", "--namespace", "legacy", "--identity", str(identity), "--yes")
        restore.expect(7, "some objects were not restored", "legacy/wiki", REFUSED, "resume --abandon")
        testbed.note(restore.text)
        restored = testbed.kubectl("-n legacy get services,ingresses --output=name")
        assert restored.split() == ["service/wiki", "ingress.networking.k8s.io/plain"]
        testbed.run("resume", "--abandon", "--yes").expect()
    finally:
        testbed.kubectl("delete namespace legacy --ignore-not-found --wait=false")


def test_an_upgrade_and_its_rollback_cause_no_ingress_downtime(shared: Testbed, older: str) -> None:
    """Runs with the add-ons that applications depend on continuously, and also probes an Ingress."""
    addons = {"traefik": {}, "metrics-server": {}, "local-path": {}, "network-policies": {}}
    shared.write({"addons": addons})
    try:
        shared.run("up").expect()
        for name, way in {"there": ("--to", NEWER), "back": ("--rollback",)}.items():
            done = shared.run("upgrade", *way, *PROBES, "--report", str(shared.directory / f"{name}.html"))
            found = report(shared, done, name)
            done.expect(0, f"runs Kubernetes {NEWER if name == 'there' else older}")
            require_unnoticed(found, "ingress.traefik")
    finally:
        shared.write({})
        shared.run("up", "--allow-data-loss").expect()
