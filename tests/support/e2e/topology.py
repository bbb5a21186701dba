"""Non-default topologies, and checks that a cluster has one."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.lab.spec import LabSpec, standard
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.testbed import Testbed


@dataclass(frozen=True, slots=True)
class Topology:
    """The number of hosts of each role, the number of etcd members, and the inventory settings."""

    control_planes: int
    workers: int
    members: int
    etcd: int = 0
    settings: Mapping[str, Any] = field(default_factory=dict)

    def lab(self, name: str, subnet: IPv4Network) -> LabSpec:
        return standard(
            name=name, subnet=subnet, control_planes=self.control_planes, workers=self.workers, etcd=self.etcd
        )


_LOCAL = {"cluster": {"endpoint": {"mode": "local", "vip": None}}}

THREE = Topology(3, 1, members=3)
SINGLE = Topology(1, 0, members=1, settings={"kube_proxy": {"mode": "iptables"}, **_LOCAL})
LOCAL = Topology(1, 1, members=1, settings=_LOCAL)
FIVE_ETCD = Topology(1, 0, members=5, etcd=5)


def require(testbed: Testbed, topology: Topology) -> None:
    """Assert that the cluster has converged to the topology."""
    testbed.require_converged()
    assert len(_healthy_members(testbed)) == topology.members
    assert len(vip_holders(testbed)) == (0 if "cluster" in topology.settings else 1)
    assert _proxy_mode(testbed) == topology.settings.get("kube_proxy", {}).get("mode", "nftables")


def _healthy_members(testbed: Testbed) -> list[str]:
    """The responding etcd members, as seen by one of them."""
    host = next((name for name, host in testbed.spec.hosts.items() if "etcd" in host.roles), testbed.control_planes[0])
    return testbed.ssh(host, "etcdctl endpoint health --cluster").splitlines()


def _proxy_mode(testbed: Testbed) -> str:
    """Return the mode that kube-proxy reports."""
    return testbed.ssh(testbed.control_planes[0], "curl --silent http://127.0.0.1:10249/proxyMode")
