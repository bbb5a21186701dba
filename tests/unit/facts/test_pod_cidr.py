"""A node's pod CIDR: from the API, or else from flannel's configuration."""

import json
from ipaddress import IPv4Network
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.facts.kubernetes.pod_cidr import NodePodCidr
from tests.support.local_host import api_says, shell

CONFIG = json.dumps({"Network": "10.244.0.0/16", "Backend": {}}, indent=2)


@pytest.mark.parametrize(
    ("answer", "range_"),
    [
        ('{"kind":"Node","spec":{"podCIDR":"10.200.3.0/24"}}', "10.200.3.0/24"),
        ('{"kind":"Node","spec":{}}', None),
        ('{"kind":"Node","spec":{"podCIDR":"fd00::/64"}}', None),
        ('{"kind":"Status","status":"Failure","reason":"NotFound","code":404}', None),
        ('{"kind":"Status","status":"Failure","reason":"Timeout","code":504}', "10.244.0.0/16"),
        ("", "10.244.0.0/16"),
    ],
)
def test_the_api_takes_precedence(tmp_path: Path, answer: str, range_: str | None) -> None:
    config = tmp_path / "net-conf.json"
    config.write_text(CONFIG)
    fact = NodePodCidr("w1", PurePosixPath(config))
    result = shell(api_says(answer) + fact.command)
    assert fact.value(result.stdout) == (IPv4Network(range_) if range_ else None)


def test_a_bare_host_has_none(tmp_path: Path) -> None:
    fact = NodePodCidr("w1", PurePosixPath(tmp_path / "none"))
    assert fact.value(shell(fact.command).stdout) is None
