"""Each difference from a default kubeadm cluster is on the page that lists them, and the page lists no other."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from kbootstrap.layouts.comparison import differences
from tests.support.e2e.differences import PAGE, compare, listed, observe
from tests.support.e2e.kubeadm import Unconfigured
from tests.support.e2e.labs import PREFIX, TestbedFactory


def test_the_page_lists_every_difference(testbeds: TestbedFactory, request: pytest.FixtureRequest) -> None:
    spec = standard(name=f"{PREFIX}theirs", subnet=IPv4Network("198.18.171.0/24"), control_planes=1, workers=1)
    testbed = testbeds(spec)
    Unconfigured(testbed).create()
    theirs = observe(testbed)
    testbed.lab.down()
    found = differences(observe(request.getfixturevalue("addons_journey")), theirs)
    testbed.note(f"{len(found)} of {len(theirs)} values differ from kubeadm's")
    unlisted, gone = compare(found, listed(PAGE.read_text()))
    assert not unlisted + gone, "\n".join(["not listed:", *unlisted, "no longer different:", *gone])
