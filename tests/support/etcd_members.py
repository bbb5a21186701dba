"""A fake etcd cluster, as seen through its hosts' facts."""

from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.components.etcd.bootstrap import IN_USE, IS_JOINING, WAS_MEMBER
from kbootstrap.components.etcd.members import HAS_DATA, INSTALLED, MEMBER_LIST, STATUS
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.etcd import ListedMember, MemberStatus
from kbootstrap.model.cluster import Cluster

GOOD = MemberStatus(1, 2, "3.6.16", 655, 3, 90_000, 90_000, 860_160, 860_160, learner=False, alarms=())


def listed(number: int, **changed: Any) -> ListedMember:
    host = f"198.18.0.{10 + number}"
    good = ListedMember(number, f"cp{number}", (f"https://{host}:2380",), (f"https://{host}:2379",), learner=False)
    return replace(good, **changed)


@dataclass
class World:
    """The state of etcd: its member list and, per host, whether it has data and whether the member responds."""

    members: list[ListedMember]
    data: set[str]
    healthy: set[str]
    founded: bool = True
    joining: str = ""

    def facts(self, cluster: Cluster) -> dict[str, Facts]:
        return {
            host.name: Facts(
                {
                    HAS_DATA: host.name in self.data,
                    INSTALLED: host.name in self.data,
                    IN_USE: ("/etc/kubernetes/pki/kubelet.crt",) if self.founded and self.members else (),
                    WAS_MEMBER: self.founded and host.name in self.data,
                    IS_JOINING: host.name == self.joining,
                    STATUS: replace(GOOD, member=int(host.name[2:])) if host.name in self.healthy else None,
                    MEMBER_LIST: tuple(self.members) if host.name in self.healthy else (),
                }
            )
            for host in cluster.hosts
        }


def world(lost: str = "", count: int = 3) -> World:
    alive = {f"cp{number}" for number in range(1, count + 1)} - {lost}
    return World([listed(number) for number in range(1, count + 1)], set(alive), set(alive))


def no_hosts(_hosts, _facts):
    """Stand in for `read_reachable` when no host outside the run is reachable."""
    return {}
