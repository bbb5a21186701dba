"""Damage that once passed for healthy: `status` names its cause, and its advice repairs it."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import standard
from tests.e2e import damage
from tests.e2e.bed import Bed
from tests.e2e.conftest import PREFIX, BedFactory, wait_until
from tests.e2e.damage import UNHEALTHY, Damage

SUBNET = IPv4Network("198.18.63.0/24")
UP, REPLACE = "kbootstrap up", "kbootstrap node replace cp3 --force"
HOST_PORT = (
    '[{"op":"add","path":"/spec/template/spec/containers/0/ports","value":[{"containerPort":8080,"hostPort":8089}]}]'
)

CASES = {
    "flushed nftables": (Damage("w1", "nft flush ruleset"), ("no egress", "hostPort"), UP),
    # kube-proxy restores its table at the next change of any Service, so this needs a cluster at rest.
    "deleted table": (Damage("cp2", "sleep 10; nft delete table ip kube-proxy"), ("Services do not work",), UP),
    "bounced link": (
        Damage("cp2", "ip link set flannel.1 down && ip link set flannel.1 up"),
        ("cp2: no route to the pods of",),
        UP,
    ),
    "deleted bridge": (Damage("w1", "ip link delete cni0"), ("not attached to the bridge cni0", "default/web-"), UP),
    "no forwarding": (Damage("w1", "sysctl --write net.ipv4.ip_forward=0"), ("net.ipv4.ip_forward is 0",), UP),
    "deleted node": (Damage("cp1", "kubectl delete node w1"), ("w1: is not a node",), UP),
    "deleted CoreDNS": (
        Damage("cp1", "kubectl -n kube-system delete deployment/coredns service/kube-dns"),
        ("deployments/coredns", "services/kube-dns"),
        UP,
    ),
    "emptied credentials": (
        Damage("w1", ": >/etc/kubernetes/kubelet.conf; : >/etc/kubernetes/pki/ca.crt"),
        ("/etc/kubernetes/kubelet.conf", "/etc/kubernetes/pki/ca.crt"),
        UP,
    ),
    "deleted configuration": (Damage("w1", "rm /var/lib/kube-proxy/config.yaml"), ("config.yaml (missing)",), UP),
    "disabled unit": (Damage("cp2", "systemctl disable kubelet"), ("would not start at boot: kubelet",), UP),
    "hung daemon": (
        Damage("w1", "systemctl kill --signal=STOP --kill-who=main kube-proxy"),
        ("kube-proxy.service is not healthy",),
        "systemctl restart kube-proxy.service",
    ),
    "rolled-back member": (Damage("cp3", damage.ROLL_BACK), ("cp3: etcd keeps crashing",), REPLACE),
    "garbled database": (Damage("cp3", damage.GARBLE_DATABASE), ("cp3: etcd keeps crashing",), REPLACE),
    "emptied member": (Damage("cp3", damage.EMPTY_MEMBER), ("cp3: etcd keeps crashing",), REPLACE),
}
"""The damage, what `status` must say, and the command that it advises."""


@pytest.fixture(scope="module")
def bed(beds: BedFactory) -> Bed:
    made = beds(standard(name=f"{PREFIX}repairs", subnet=SUBNET, workers=1))
    made.run("up").expect()
    damage.write_data(made)
    made.kubectl(f"patch deployment web --type=json --patch='{HOST_PORT}'")
    made.kubectl("scale deployment web --replicas=1")
    made.ssh("cp1", "kubectl rollout status deployment/web --timeout=120s", timeout=130)
    return made


def require_reported(bed: Bed, *words: str) -> None:
    def reported() -> str:
        return "\n".join(f"{one['where']}: {one['what']}" for one in damage.problems(bed))

    try:
        wait_until(lambda: all(map(reported().__contains__, words)), seconds=45, what=f"status reports {words}")
    except AssertionError as error:
        raise AssertionError(f"{error}\n{reported()}") from None


def require_repaired(bed: Bed, command: str) -> None:
    assert damage.follow_advice(bed) == [command]
    damage.require_working(bed)
    bed.ssh(
        "w1", f"curl --fail --silent --retry 20 --retry-all-errors http://{bed.spec.hosts['w1'].address}:8089/health"
    )


@pytest.mark.parametrize("case", CASES)
def test_the_advice_repairs(bed: Bed, case: str) -> None:
    done, words, command = CASES[case]
    done.do(bed)
    require_reported(bed, *words)
    require_repaired(bed, command)


def test_a_node_that_was_deleted_and_registered_by_hand(bed: Bed) -> None:
    bed.kubectl("delete node w1")
    bed.ssh("w1", "systemctl restart kubelet")
    require_reported(bed, "w1: flannel uses the pod CIDR")
    require_repaired(bed, UP)


def test_up_fails_over_a_daemon_that_crashes(bed: Bed) -> None:
    """A drop-in is not kbootstrap's to remove, so only the final check can notice."""
    drop_in = "/etc/systemd/system/kube-proxy.service.d"
    bed.ssh("w1", f"mkdir {drop_in} && printf '[Service]\\nRuntimeMaxSec=8\\n' >{drop_in}/x.conf")
    bed.ssh("w1", "systemctl daemon-reload && systemctl restart kube-proxy && sleep 50", timeout=90)
    try:
        assert "is ready" not in bed.run("up").expect(UNHEALTHY, "w1", "kube-proxy").text
    finally:
        bed.ssh("w1", f"rm -r {drop_in} && systemctl daemon-reload && systemctl restart kube-proxy")
    bed.run("up").expect(0, "is ready")


def test_up_fails_while_the_tunnel_is_blocked(bed: Bed) -> None:
    block = "table ip block { chain out { type filter hook input priority -9; udp dport 8472 drop; }; }"
    bed.ssh("w1", "nft --file -", said=block + "\n")
    try:
        assert "is ready" not in (outcome := bed.run("up")).text
        assert (outcome.code != 0, "8472" in outcome.text) == (True, True), outcome.text
        require_reported(bed, "cannot reach the CoreDNS pods")
    finally:
        bed.ssh("w1", "nft delete table ip block")
    bed.run("up").expect(0, "is ready")
