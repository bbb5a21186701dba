"""Applications behind load balancers."""

from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.pki.ca import CA
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.golden.contexts import cluster, host
from tests.support.inventories import HOSTS

HEAD = """\
apiVersion: kbootstrap/v1
cluster: {name: demo, kubernetes: 1.36.4, endpoint: {mode: external, vip: 198.18.0.100}}
"""
BALANCERS = """\
  lb1: {address: 198.18.0.91, roles: [load-balancer]}
  lb2: {address: 198.18.0.92, roles: [load-balancer]}
"""
TIER = HEAD + HOSTS + BALANCERS
NOW = datetime.now(UTC)
SHOP = "{server_names: [shop.example.com], certificate: shop.crt, key: shop.key, node_port: 30080}"
ADMIN = {"protocol": "http", "server_names": ["admin.example.com"], "ingress": "traefik"}


def write_certificate(directory: Path, ca: CA, name: str, *names: str, days: int = 90, now: datetime = NOW) -> None:
    """Write a certificate and its private key."""
    certificate, key = issue_certificate(ca, CertificateSpec(name, names=names, server=True), now, days)
    (directory / f"{name}.crt").write_bytes(certificate + ca.certificate)
    (directory / f"{name}.key").write_bytes(key)
    (directory / f"{name}.key").chmod(0o600)


def applications(**written: str) -> str:
    """An inventory with these applications."""
    return TIER + "applications:\n" + "".join(f"  {name}: {text}\n" for name, text in written.items())


def behind_traefik(**settings: object) -> Cluster:
    """A cluster of cp1, w1 and lb1 in which Traefik serves a restricted application, unless `settings` differ."""
    hosts = (
        host("cp1", 11, frozenset({Role.CONTROL_PLANE, Role.ETCD})),
        host("w1", 21, frozenset({Role.WORKER})),
        host("lb1", 91, frozenset({Role.LOAD_BALANCER})),
    )
    usual = {
        "endpoint": {"mode": "external", "vip": "198.18.0.100"},
        "addons": {"traefik": {}},
        "applications": {"admin": ADMIN | {"allowed_sources": ["192.0.2.0/24"]}},
    }
    return cluster(hosts, usual | settings)
