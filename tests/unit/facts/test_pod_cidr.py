"""The cluster CIDR of a node: from the API, or else from flannel's configuration."""

import json
from dataclasses import replace

import pytest

from kbootstrap.components.node import flannel
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT
from tests.support.golden import contexts
from tests.support.responses import NO_RESPONSE, failed, ok, printed

CURRENT, FORMER, OLDEST = "10.100.0.0/16", "10.200.0.0/16", "10.244.0.0/16"
CONFIG = json.dumps({"Network": OLDEST, "Backend": {}}, indent=2).encode()


@pytest.mark.parametrize(
    ("response", "config", "cidr"),
    [
        (ok({"spec": {"podCIDR": "10.200.3.0/24"}}), CONFIG, FORMER),
        (ok({"spec": {}}), CONFIG, CURRENT),
        (ok({"spec": {"podCIDR": "fd00::/64"}}), CONFIG, CURRENT),
        (failed(404), CONFIG, CURRENT),
        (failed(504), CONFIG, OLDEST),
        (NO_RESPONSE, CONFIG, OLDEST),
        (NO_RESPONSE, b"", CURRENT),
    ],
)
def test_the_api_takes_precedence(response, config, cidr):
    network = {"pods": CURRENT, "former_pods": [FORMER, OLDEST]}
    ctx = contexts.ctx(contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"network": network}), "w1")
    node, file = flannel.pod_cidr_facts(ctx.host)
    facts = Facts({**node.parse([node], printed(response)), file: replace(ABSENT, content=config)})
    assert str(flannel.cluster_cidr(replace(ctx, facts=facts))) == cidr
