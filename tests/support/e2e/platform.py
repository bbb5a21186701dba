"""A typical platform team's cluster: add-ons, two tenants with an application each, and a pager on w1."""

import json
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.lab.spec import LabSpec, standard
from tests.support.e2e import pager
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.policies import AGNHOST
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed

SUBNET = IPv4Network("198.18.69.0/24")
TENANTS = {
    "shop": {
        "namespaces": {"shop": None, "shop-test": {"access": {"view": ["trainees"]}}},
        "access": {"admin": ["shop"]},
    },
    "bank": {"namespaces": ["bank"], "access": {"edit": ["bank"]}},
}


def hosts() -> tuple[LabSpec, dict[str, Any]]:
    """Return the lab and its inventory overrides."""
    addons = {name: {} for name in ("local-path", "logs", "traefik", "network-policies", "tenant-views")}
    return standard(name=f"{PREFIX}teams", subnet=SUBNET), {
        **DEFAULT_TIMEOUTS,
        "addons": {**addons, "monitoring": pager.MONITORING},
        "tenants": TENANTS,
    }


def install(testbed: Testbed) -> None:
    """Install the platform on booted hosts."""
    pager.write_files(testbed)
    testbed.run("up", timeout=1200).expect(0, "is ready")
    pager.start(testbed)
    testbed.run("verify").expect(0, "tests passed")  # it also brings the applications' image
    for tenant in TENANTS:
        config = testbed.run("kubeconfig", f"--tenant={tenant}", "--output=-").expect().out
        testbed.ssh("cp1", f"umask 077; cat >/root/{tenant}.kubeconfig", stdin=config)
        for command in (
            f"create deployment web --image={AGNHOST} --port=8080 -- /agnhost netexec",
            "expose deployment web --port=80 --target-port=8080",
            f"create ingress web --rule='{tenant}.example.com/*=web:80'",
            "rollout status deployment web --timeout=50s",
        ):
            testbed.ssh("cp1", f"kubectl --kubeconfig=/root/{tenant}.kubeconfig {command}")


def as_member(testbed: Testbed, tenant: str, arguments: str, manifest: object = None) -> str:
    """Run kubectl as a member of a tenant and return all of its output."""
    command = f"kubectl --kubeconfig=/root/{tenant}.kubeconfig {arguments} 2>&1"
    return testbed.ssh("cp1", command, check=False, stdin=json.dumps(manifest))
