"""The VIP's drills with LVS. The load balancers are virtual machines, beside a single control-plane host.

Emulated directors meet the budgets only with so small a cluster, few probes, and nothing else on the machine.
"""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.support.e2e.drilling import require_passed
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.waiting import wait_until_healthy

SUBNET = IPv4Network("198.18.91.0/24")
UP_SECONDS = 1800


@pytest.fixture(scope="module")
def lab(testbeds):
    counts = {"control_planes": 1, "workers": 0, "load_balancers": 2}
    return testbeds(standard(name=f"{PREFIX}lvs", subnet=SUBNET, vm=["load-balancer"], **counts))


@pytest.fixture(scope="module", params=["dr", "nat", "tunnel"])
def testbed(request, lab):
    """The same cluster, with each forwarding method in turn."""
    if request.param == "tunnel" and not lab.ssh("cp1", "ip -oneline link show tunl0", check=False):
        pytest.skip("containers share this machine's kernel, which has not loaded ipip")
    lab.write({"load_balancer": {"lvs": {"method": request.param}}})
    lab.run("up", timeout=UP_SECONDS).expect(0, "is ready")
    return lab


@pytest.mark.parametrize("drill", ["keepalived-stop", "partition", "vip-holder-power-off"])
def test_the_vip_holder_can_fail(testbed, drill):
    wait_until_healthy(testbed, seconds=180)
    require_passed(testbed, drill, options=("--probe-rate", "2"))
