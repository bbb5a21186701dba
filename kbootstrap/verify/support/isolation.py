"""Tests that may need the outside world, which an isolated copy does not reach."""

import pytest

from kbootstrap.components.node.markers import ISOLATED
from kbootstrap.shell import sh
from kbootstrap.verify.support.fanout import HostGroup

HAS_MARKER = sh(t"[ ! -e {ISOLATED.path} ] || echo isolated")


def skip_if_isolated(hosts: HostGroup, failure: object) -> None:
    """Skip the calling test if it has a `failure` in an isolated cluster, which may be the cause."""
    if failure and hosts.remotes and set(hosts.run(HAS_MARKER).values()) == {"isolated"}:
        pytest.skip(f"the cluster is isolated, which may explain this: {failure}")
