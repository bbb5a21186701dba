"""Service CIDRs, as the API reports them."""

from ipaddress import IPv4Address

from kbootstrap.facts.kubernetes.service_cidrs import (
    MIGRATION_LABEL,
    MOVED_FROM,
    ServiceCidr,
    ServiceCidrs,
    ServiceCidrState,
)
from tests.support.responses import failed, listing, ok

OWN = {"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.96.0.0/16"]}}
LEAVING = {**OWN, "metadata": {"name": "kubernetes", "deletionTimestamp": "2026-06-01T00:00:00Z"}}
OURS = {
    "metadata": {
        "name": "services-10-97-0-0-16",
        "labels": {MIGRATION_LABEL: "10-97-0-0-16"},
        "annotations": {MOVED_FROM: "10.96.0.0/16"},
    },
    "spec": {"cidrs": ["10.97.0.0/16", "fd00::/108"]},
}
TABLE = {"kind": "Table", "rows": [{"cells": ["10.96.0.9", "services/shop/web", "1d"]}, {"cells": ["fd00::1", "", ""]}]}


def test_the_initial_service_cidr() -> None:
    assert ServiceCidrState().value([listing(OWN)]) == ServiceCidrs((ServiceCidr("kubernetes", "10.96.0.0/16"),))


def test_a_terminating_cidr_and_its_successors() -> None:
    found = ServiceCidrState(with_owners=True).value([listing(LEAVING, OURS), ok(TABLE)])
    assert found == ServiceCidrs(
        (
            ServiceCidr("kubernetes", "10.96.0.0/16", terminating=True),
            ServiceCidr("services-10-97-0-0-16", "10.97.0.0/16,fd00::/108", managed=True, moved_from="10.96.0.0/16"),
        ),
        {IPv4Address("10.96.0.9"): "shop/web"},
    )


def test_no_response() -> None:
    assert ServiceCidrState().value([failed(500)]) is None
