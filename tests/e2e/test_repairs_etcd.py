"""Damage to etcd and to the API's endpoint: `status` names its cause, and its advice repairs it."""

import re

import pytest

from tests.support.e2e import damage
from tests.support.e2e.damage import Damage
from tests.support.e2e.labs import REPAIRS_SUBNET as SUBNET
from tests.support.e2e.repairs import UP, Case, blocked, require_repaired, require_reported
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until_healthy

ALL, CP1, CP3 = "cp1 cp2 cp3", SUBNET[11], SUBNET[13]
REPLACE = "kbootstrap node replace cp3 --force"
CRASHING = ("cp3: etcd keeps crashing",)
OPEN_PEER_PORT = "open TCP port 2380"

ETCD_PKI = "/etc/kubernetes/pki/etcd"
POST = (
    f"curl --fail --silent --output /dev/null --cacert {ETCD_PKI}/ca.crt --cert {ETCD_PKI}/healthcheck-client.crt"
    f" --key {ETCD_PKI}/healthcheck-client.key"
)
"""Posts to etcd's JSON gateway, for operations that etcdctl lacks or is too slow for."""
OWN_ID = "$(printf %u 0x$(etcdctl endpoint status | cut -d, -f2 | tr -d ' '))"
RAISE_CORRUPT = (
    POST + r' --data "{{\"action\": \"ACTIVATE\", \"alarm\": \"CORRUPT\", \"memberID\": \"{}\"}}"'
    " https://127.0.0.1:2379/v3/maintenance/alarm"
)
REJOIN_AS_LEARNER = (
    f"{damage.REMOVE_MEMBER}; systemctl stop etcd && rm -r {damage.MEMBER} /var/lib/kbootstrap/etcd-member &&"
    f" until ETCDCTL_ENDPOINTS=https://{CP1}:2379 /opt/kbootstrap/etcd/current/etcdctl --cacert {ETCD_PKI}/ca.crt"
    f" --cert {ETCD_PKI}/peer.crt --key {ETCD_PKI}/peer.key member add cp3 --learner --peer-urls=https://{CP3}:2380;"
    " do sleep 1; done && sed -i s/STATE=new/STATE=existing/ /etc/etcd/initial-cluster.env && systemctl start etcd"
)
FORCE_NEW_CLUSTER = (
    "systemctl set-environment ETCD_FORCE_NEW_CLUSTER=true && systemctl restart etcd &&"
    " systemctl unset-environment ETCD_FORCE_NEW_CLUSTER"
)
DEFAULT_ROUTE = "ip route replace default dev eth0"
VRRP_PROCESS = "$(pgrep --parent $(systemctl show --property=MainPID --value kube-endpoint-keepalived))"
MISS_LINK_UP = (
    f"systemctl stop kube-watchdog; vrrp={VRRP_PROCESS}; kill -STOP $vrrp; ip link set eth0 down;"
    " seq 3000 | sed 's/^/link set lo alias /' | ip -batch -; ip link set eth0 up; sleep 2; kill -CONT $vrrp;"
    f" systemctl start kube-watchdog; {DEFAULT_ROUTE}"
)
"""keepalived's netlink buffer overflows between the two events, so it takes the interface for down."""

CASES = {
    "keepalived missed an event": Case(
        Damage("cp3", MISS_LINK_UP),
        ("cp3: keepalived is in FAULT",),
        "systemctl restart kube-endpoint-keepalived.service",
    ),
    "no default route": Case(
        Damage("cp3", "ip route flush exact 0.0.0.0/0"),
        ("cp3: it has no route to the Service CIDR", "restore the host's default route"),
        by_hand=Damage("cp3", DEFAULT_ROUTE),
    ),
    "stopped keepalived": Case(
        Damage(ALL, "systemctl stop kube-endpoint-keepalived"), ("no host gets a response", "no host holds the VIP"), UP
    ),
    "blocked VRRP": blocked(ALL, "input", "ip protocol 112", "more than one host holds the VIP", "IP protocol 112"),
    "blocked apiserver": blocked(
        "cp1", "output", f"ip daddr {CP3} tcp dport 6443", "gets no connections from cp1", "open TCP port 6443"
    ),
    "proxy without apiservers": blocked(
        "cp3", "output", f"ip daddr {SUBNET} tcp dport 6443", "cp3: keepalived is in FAULT", "recovers automatically"
    ),
    "apiserver left out": Case(
        Damage("cp1", f"/opt/kbootstrap/libexec/kube-endpoint out {CP3} 900"), ("gets no connections from cp1",), UP
    ),
    "emptied admin.conf": Case(Damage(ALL, ": >/etc/kubernetes/admin.conf"), ("did not list the nodes",), UP),
    "no quorum": Case(Damage("cp2 cp3", "systemctl stop etcd"), ("quorum is 2", "it needs etcd"), UP),
    "no leader": blocked(ALL, "input", "tcp dport 2380", "no member has a leader", OPEN_PEER_PORT),
    "obsolete CORRUPT alarm": Case(Damage("cp1", RAISE_CORRUPT.format(1)), ("all members now agree",), UP),
    "CORRUPT alarm without a quorum": Case(
        Damage("cp2 cp3", f"{RAISE_CORRUPT.format(1)}; sleep 2; systemctl stop etcd"),
        ("no quorum of members is known to have the same data", "bring back the members"),
        UP,
        by_hand=Damage("cp2 cp3", "systemctl start etcd"),
    ),
    "learner": Case(Damage("cp3", REJOIN_AS_LEARNER), ("is still a learner",), UP),
}
REPLACEMENTS = {
    "CORRUPT alarm": Case(Damage("cp3", RAISE_CORRUPT.format(OWN_ID)), ("cp3: alarm:CORRUPT",), REPLACE),
    "removed member": Case(Damage("cp3", damage.REMOVE_MEMBER), ("its member was removed",), REPLACE),
    "forced new cluster": Case(
        Damage("cp3", FORCE_NEW_CLUSTER),
        ("cp1: etcd keeps crashing", "cp2: etcd keeps crashing", "its member was removed"),
        "kbootstrap node replace cp1 cp2 --force",
    ),
    "rolled-back member": Case(Damage("cp3", damage.ROLL_BACK), CRASHING, REPLACE),
    "garbled database": Case(Damage("cp3", damage.GARBLE_DATABASE), CRASHING, REPLACE),
    "emptied member": Case(Damage("cp3", damage.EMPTY_MEMBER), CRASHING, REPLACE),
}


@pytest.fixture(scope="module")
def testbed(repairs_journey: Testbed) -> Testbed:
    return repairs_journey


@pytest.mark.parametrize("case", CASES)
@pytest.mark.variant("damage", draw=3)
def test_the_advice_repairs(testbed: Testbed, case: str) -> None:
    CASES[case].run(testbed)


@pytest.mark.parametrize("case", REPLACEMENTS)
@pytest.mark.variant("member")
def test_a_member_is_replaced(testbed: Testbed, case: str) -> None:
    REPLACEMENTS[case].run(testbed)
    testbed.run("verify").expect()


@pytest.mark.variant("damage", draw=3)
def test_a_member_that_is_cut_off_falls_behind(testbed: Testbed) -> None:
    case = blocked("cp3", "input", "tcp sport 2380 drop; tcp dport 2380")  # members dial each other
    case.damage.do(testbed)
    try:
        require_reported(testbed, "cp3: its etcd member is cut off", OPEN_PEER_PORT)
        testbed.ssh("cp1", POST + """ --data '{"key": "eA=="}' 'https://127.0.0.1:2379/v3/kv/put?[1-1100]'""")
        require_reported(testbed, "entries behind")
    finally:
        case.by_hand.do(testbed)
    wait_until_healthy(testbed)


@pytest.mark.variant("damage", draw=3)
def test_a_database_that_grows_to_its_quota(testbed: Testbed) -> None:
    put = "head -c 1000000 /dev/urandom | etcdctl --command-timeout=60s put /filler/$n"
    size = "$(etcdctl endpoint status --write-out=fields | sed -n 's/^\"DBSize\" : //p')"
    testbed.ssh("cp1", f"for n in $(seq 60); do [ {size} -gt 56000000 ] || {put}; done", timeout=300)
    require_reported(testbed, "its etcd database uses", "quota_bytes")
    revision = "$(etcdctl del /filler/ --prefix --write-out=fields | sed -n 's/^\"Revision\" : //p')"
    testbed.ssh("cp1", f"etcdctl --command-timeout=60s compaction --physical {revision}")
    require_reported(testbed, "kbootstrap etcd defrag")
    assert set(damage.follow_advice(testbed)) == {"kbootstrap etcd defrag"}

    testbed.ssh("cp1", f"for n in $(seq 100); do {put} || break; done", timeout=300)
    [quota, *_] = re.findall(r"quota_bytes: (\d+)", str(require_reported(testbed, "alarm:NOSPACE")))
    testbed.change({"etcd": {"quota_bytes": int(quota)}})
    require_repaired(testbed, UP, require_reported(testbed, "disarms the alarm"))


@pytest.mark.variant("damage", draw=3)
def test_the_cluster_is_verified_after_all_that(testbed: Testbed) -> None:
    testbed.run("verify").expect()
    testbed.require_converged()
