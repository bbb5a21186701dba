"""Ways to damage a cluster, and a simulated operator who follows the advice of `status` literally."""

import json
import random
import re
import shlex
import time
from dataclasses import dataclass

from kbootstrap.components.cluster.core_addons import core_objects
from kbootstrap.components.daemons import daemons
from kbootstrap.facts.installed.baseline import BASELINE
from kbootstrap.model.load import load_inventory
from tests.support.e2e import applications
from tests.support.e2e.testbed import Testbed

UNHEALTHY = 7
ROUNDS = 5
"""The number of repair rounds after which the cluster must be healthy."""
MEMBER = "/var/lib/etcd/member"
FIRST_STEP = re.compile(r"(?:a guess: [^;]*; )?(?:on the host: )?`([^`]+)`")
"""Matches advice whose first step is a command."""


@dataclass(frozen=True, slots=True)
class Damage:
    """A damaging command that root runs on hosts. With `reboot`, the hosts restart so that daemons read the change."""

    hosts: str
    """Host names, separated by spaces."""
    command: str
    reboot: bool = False

    def do(self, testbed: Testbed) -> None:
        testbed.on_all(self.command, self.hosts.split(), timeout=180)
        for host in self.hosts.split() if self.reboot else ():
            with testbed.without_power(host):
                pass

    def __str__(self) -> str:
        return f"{self.hosts}: {self.command}{', then a power cycle' if self.reboot else ''}"


ROLL_BACK = (
    f"systemctl stop etcd && cp -a {MEMBER} /var/tmp/member && systemctl start etcd && etcdctl put /walk 1 && sleep 12"
    f" && systemctl stop etcd && rm -r {MEMBER} && mv /var/tmp/member {MEMBER} && systemctl start --no-block etcd"
)
GARBLE_DATABASE = (
    f"systemctl stop etcd && dd if=/dev/urandom of={MEMBER}/snap/db bs=4096 count=64 conv=notrunc status=none"
    " && systemctl start --no-block etcd"
)
EMPTY_MEMBER = f"systemctl stop etcd && rm -r {MEMBER} && systemctl start --no-block etcd"
REMOVE_MEMBER = "etcdctl member remove $(etcdctl endpoint status | cut -d, -f2) || :"


def damage_file(testbed: Testbed, choose: random.Random) -> Damage:
    """Any file or link that the components manage on a host."""
    host = choose.choice(list(testbed.spec.hosts))
    rows = [line.split("\t") for line in testbed.ssh(host, f"cat {BASELINE}").splitlines()]
    path, kind = choose.choice([(path, about[0]) for path, about in rows if about[0] != "d"])
    replace = "cp --attributes-only --preserve {0} {0}.new && {1} >{0}.new && mv {0}.new {0}"  # a binary may be running
    ways = [f"rm {path}"]
    if kind == "f":
        ways += [replace.format(path, ":"), replace.format(path, "seq 200"), f"chmod 666 {path}"]
    return Damage(host, choose.choice(ways), reboot=choose.random() < 0.3)


def damage_unit(testbed: Testbed, choose: random.Random) -> Damage:
    cluster = load_inventory(testbed.inventory)
    host = choose.choice(cluster.hosts)
    verb = choose.choice(("stop", "disable", "disable --now", "mask --runtime --now"))
    units = [daemon.unit for daemon in daemons(cluster, host) if not daemon.optional]
    return Damage(host.name, f"systemctl {verb} {choose.choice(units)}")


def damage_network(testbed: Testbed, choose: random.Random) -> Damage:
    commands = (
        "ip link set flannel.1 down && ip link set flannel.1 up",
        "ip link delete flannel.1",
        "! ip link show cni0 || ip link set cni0 down",
        "! ip link show cni0 || ip link delete cni0",
        "ip route flush dev flannel.1",
        "ip neigh flush dev flannel.1 nud permanent",
        "nft flush ruleset",
        "nft delete table ip kube-proxy",
        "nft flush table ip flannel-ipv4",
        "sysctl --write net.ipv4.ip_forward=0",
        "rm /etc/cni/net.d/10-flannel.conflist",
        "rm /run/flannel/subnet.env",
        f"ip address delete {testbed.spec.vip}/32 dev eth0 || :",
    )
    return Damage(choose.choice(testbed.nodes), choose.choice(commands))


def damage_object(testbed: Testbed, choose: random.Random) -> Damage:
    commands = (
        *(f"kubectl delete --raw {path}" for path in core_objects(load_inventory(testbed.inventory))),
        *(f"kubectl delete node {name}" for name in testbed.nodes),
        "kubectl -n kube-system scale deployment coredns --replicas=0",
        "kubectl -n kube-system set image deployment/coredns coredns=registry.invalid/none",
    )
    return Damage("cp1", choose.choice(commands))


def damage_member(testbed: Testbed, choose: random.Random) -> Damage:
    commands = (ROLL_BACK, GARBLE_DATABASE, EMPTY_MEMBER, REMOVE_MEMBER)
    return Damage(choose.choice(testbed.control_planes), choose.choice(commands))


def problems(testbed: Testbed) -> list[dict[str, str]]:
    """Return the report of `status`."""
    outcome = testbed.run("status", "--json")
    found = json.loads(outcome.out)["problems"]
    outcome.expect(UNHEALTHY if found else 0)
    return found


def follow_advice(testbed: Testbed, reported: list[dict[str, str]] | None = None) -> list[str]:
    """Run the first command that `status` advises, repeatedly until the cluster is healthy. Return the commands.

    `reported` stands in for the first `status`.
    """
    done: list[str] = []
    log: list[str] = []
    for _ in range(ROUNDS):
        found = lasting_problems(testbed, None if done else reported)
        if not found:
            return done
        log.append(json.dumps(found, indent=1))
        advised = _command(found)
        assert advised, "no advice names a command:\n" + "\n".join(log)
        host, command = advised
        done.append(command)
        if command.startswith("kbootstrap "):
            unattended = ("--yes", "--no-verify") if command.startswith("kbootstrap node") else ()
            outcome = testbed.run(*shlex.split(command)[1:], *unattended)
            log.append(f"$ {command}: exit {outcome.code}\n{outcome.text[-3000:]}")
            assert outcome.code in (0, UNHEALTHY), "the advised command is refused, or fails:\n" + "\n".join(log)
        else:
            testbed.ssh(host, command, timeout=180)
            time.sleep(5)
    assert not problems(testbed), "the advice does not lead back to healthy:\n" + "\n".join(log)
    return done


def lasting_problems(testbed: Testbed, reported: list[dict[str, str]] | None = None) -> list[dict[str, str]]:
    """Wait out problems without a command, and transient ones such as a timeout on a busy machine."""
    before, found, deadline = [], reported or problems(testbed), time.monotonic() + 90
    while found and not (_command(found) and _command(found) == _command(before)) and time.monotonic() < deadline:
        time.sleep(2)
        before, found = found, problems(testbed)
    return found


def _command(found: list[dict[str, str]]) -> tuple[str, str] | None:
    commands = ((one["where"], FIRST_STEP.match(one["next"])) for one in found)
    return next(((where, match[1]) for where, match in commands if match), None)


def write_data(testbed: Testbed) -> None:
    testbed.kubectl("create secret generic precious --from-literal=value=kept")
    applications.deploy(testbed)


def require_data(testbed: Testbed) -> None:
    """Assert that the data of `write_data` is readable through every apiserver, and the application responds."""
    read = "kubectl get secret precious --output=jsonpath={.data.value} | base64 -d"
    assert set(testbed.on_all(read, testbed.control_planes).values()) == {"kept"}
    applications.wait_for_answers(testbed)
