"""Faults that leave every daemon running: `status` is not healthy, and its advice, followed literally, repairs them."""

import json
import re
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import pytest

from tests.support.e2e import damage
from tests.support.e2e.advice import follow, require_repaired
from tests.support.e2e.damage import UNHEALTHY, Damage
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_for_status, wait_until_healthy

REFUSED = 5
ALL = "cp1 cp2 cp3"
WEBHOOK = {
    "apiVersion": "admissionregistration.k8s.io/v1",
    "kind": "ValidatingWebhookConfiguration",
    "metadata": {"name": "everything"},
    "webhooks": [
        {
            "name": "all.example.com",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "clientConfig": {"service": {"namespace": "default", "name": "gone"}},
            "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["*"], "resources": ["*"]}],
        }
    ],
}
NEW_POD = (
    "kubectl run {name} --image=$(kubectl get deployment web --output=jsonpath='{{..image}}')"
    """ --labels=outcome= --overrides='{{"spec": {spec}}}' -- pause"""
)
LARGE_PACKETS = (
    "table inet block { chain in { type filter hook input priority -9; udp dport 8472 meta length > 1400 drop; };"
    " chain out { type filter hook postrouting priority 200; udp dport 8472 meta length > 1400 drop; }; }"
)
OTHER_POD_CIDR = "$(ip -4 route show dev flannel.1 | awk 'NR == 1 {print $1}')"
"""Read on the host, because a node that has registered again has another."""
KUBELET_PORT = "table ip block { chain in { type filter hook input priority -9; tcp dport 10250 drop; }; }"


def new_pod(name="probe", **spec):
    return Damage("cp1", NEW_POD.format(name=name, spec=json.dumps(spec)))


@dataclass(frozen=True)
class Fault:
    """The first problem must have `code` and `words`. Without `by_hand`, the commands in its advice must repair it."""

    code: str
    words: str
    damages: tuple[Damage, ...]
    by_hand: Damage | None = None


FAULTS = {
    "read-only kubelet directory": Fault(
        "disk-read-only",
        "/var/lib/kubelet is mounted read-only",
        (
            Damage(
                "w1", "d=/var/lib/kubelet; { mountpoint -q $d || mount --rbind $d $d; } && mount -o remount,bind,ro $d"
            ),
        ),
        Damage("w1", "mount -o remount,bind,rw /var/lib/kubelet"),
    ),
    "no inodes": Fault(
        "disk-inodes",
        "/run has",
        (Damage("w2", "mount -o remount,nr_inodes=$(($(df --output=iused /run | tail -n 1) + 200)) /run"),),
        Damage("w2", "mount -o remount,nr_inodes=800k /run"),
    ),
    "pruned sandbox image": Fault(
        "pods-not-starting",
        "default/probe",
        (Damage("w1", "ctr -n k8s.io images rm $(ctr -n k8s.io images ls -q | grep /pause:)"), new_pod(nodeName="w1")),
    ),
    "lost layer of the sandbox image": Fault(
        "pods-not-starting",
        "failed to stat parent",
        (
            Damage("w2", "f=$(ls /var/lib/containerd/*.overlayfs/snapshots/*/fs/pause) && rm -r ${f%/fs/pause}"),
            new_pod(nodeName="w2"),
        ),
    ),
    "policy routing": Fault(
        "route-overridden",
        "lookup 52",
        (Damage("w1", f"ip route add blackhole {OTHER_POD_CIDR} table 52 && ip rule add priority 100 lookup 52"),),
        Damage("w1", "ip rule delete priority 100 && ip route flush table 52"),
    ),
    "another MAC address": Fault(
        "data-path-broken", "02:11:22:33:44:55", (Damage("w2", "ip link set flannel.1 address 02:11:22:33:44:55"),)
    ),
    "leaked pod addresses": Fault(
        "pods-not-starting",
        "no IP addresses available",
        (
            Damage(
                "w2",
                ". /run/flannel/subnet.env; cd /var/lib/cni/networks/cbr0; for n in $(seq 2 254); do"
                ' f=${FLANNEL_SUBNET%.*}.$n; [ -e $f ] || printf "%064d\\r\\neth0" $n >$f; done',
            ),
            new_pod(nodeName="w2"),
        ),
    ),
    "a taint on every node": Fault(
        "nodes-closed", "leftover", (Damage("cp1", "kubectl taint nodes --all leftover:NoSchedule"), new_pod())
    ),
    "undecryptable Secret": Fault(
        "secrets-unreadable",
        "/registry/secrets/default/old",
        (Damage("cp1", "etcdctl put /registry/secrets/default/old k8s:enc:secretbox:v1:retired:0123456789abcdef"),),
    ),
    "controllers without permissions": Fault(
        "controllers-idle",
        "default/web",
        (
            Damage(
                "cp1",
                "kubectl delete clusterrolebinding system:controller:deployment-controller &&"
                " kubectl scale deployment web --replicas=3",
            ),
        ),
        Damage("cp1", "systemctl restart kube-apiserver && kubectl scale deployment web --replicas=2"),
    ),
    "closed kubelet port": Fault(
        "kubelet-unreachable",
        "the kubelets of w1",
        (Damage("w1", f"echo '{KUBELET_PORT}' | nft --file - && ss --kill sport = 10250"),),
        Damage("w1", "nft delete table ip block"),
    ),
    "large packets are lost": Fault(
        "network-mtu",
        "large packets",
        (Damage("w2", f"echo '{LARGE_PACKETS}' | nft --file -"),),
        Damage("w2", "nft delete table inet block"),
    ),
    "etcd's database belongs to root": Fault(
        "unit-unstartable", "/member/snap/db", (Damage("cp2", "chown root: /var/lib/etcd/member/snap/db"),)
    ),
    "corrupt kubelet checkpoint": Fault(
        "unit-crashing",
        "could not restore state from checkpoint",
        (Damage("w1", "truncate --size=9 /var/lib/kubelet/cpu_manager_state && systemctl restart --no-block kubelet"),),
    ),
    "a missing disk in fstab": Fault(
        "boot-mount-missing",
        "UUID=1234 for /mnt/data",
        (Damage("w1", "echo 'UUID=1234 /mnt/data ext4 defaults 0 2' >>/etc/fstab"),),
        Damage("w1", "sed -i s/defaults/nofail/ /etc/fstab"),
    ),
}


@pytest.fixture
def testbed(repairs_journey: Testbed):
    yield repairs_journey
    repairs_journey.kubectl("delete pods --selector=outcome --grace-period=1 --wait=false")


def first_problem(testbed, code, words=""):
    def is_first(problems):
        return bool(problems) and problems[0]["code"] == code and words in problems[0]["what"]

    return wait_for_status(testbed, is_first, what=f"status begins with {code}", seconds=150)[0]


@pytest.mark.parametrize("name", FAULTS)
@pytest.mark.variant("faults", draw=3)
def test_the_advice_repairs(testbed: Testbed, name: str) -> None:
    fault = FAULTS[name]
    for step in fault.damages:
        step.do(testbed)
    try:
        problem = first_problem(testbed, fault.code, fault.words)
    finally:
        if fault.by_hand:
            fault.by_hand.do(testbed)
    if not fault.by_hand:
        follow(testbed, problem)
    require_repaired(testbed)


def test_a_webhook_without_pods(testbed: Testbed) -> None:
    testbed.ssh("cp1", "kubectl create --filename=-", stdin=json.dumps(WEBHOOK))
    try:
        problem = first_problem(testbed, "webhook-failing", 'writes fail: failed calling webhook "all.example.com"')
        testbed.run("reboot", "--limit", "w1").expect(REFUSED, "all.example.com")
        wait_for_status(testbed, lambda found: "leader-missing" in str(found), what="nobody leads")
        assert "(leader)" not in testbed.run("status").expect(UNHEALTHY).text
        follow(testbed, problem)
    finally:
        testbed.kubectl("delete validatingwebhookconfiguration everything --ignore-not-found")
    require_repaired(testbed)


@pytest.mark.variant("hosts")
def test_nginx_was_purged(testbed: Testbed) -> None:
    Damage(ALL, "apt-get purge --autoremove --yes nginx").do(testbed)
    problem = first_problem(testbed, "unit-unstartable", "kube-endpoint-nginx")
    assert "reboot needed" not in testbed.run("status").text
    testbed.run("reboot").expect(REFUSED, "/usr/sbin/nginx", "nothing was changed")
    follow(testbed, problem)
    testbed.run("status").expect()


@pytest.mark.variant("hosts")
def test_containerd_lost_its_database_in_a_power_cut(testbed: Testbed) -> None:
    database = "/var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db"
    zero = f"size=$(stat -c %s {database}); truncate -s 8192 {database} && truncate -s $size {database}"
    Damage("w2", f"systemctl kill --signal=STOP containerd && {zero}", reboot=True).do(testbed)
    follow(testbed, first_problem(testbed, "unit-crashing", "panic: "))
    require_repaired(testbed)


@pytest.mark.variant("hosts")
def test_the_disk_of_etcd_is_slow(testbed: Testbed) -> None:
    testbed.change({"host": {"packages": ["strace"]}})
    testbed.run("up").expect()
    delay = "strace -f -o /dev/null -e trace=fdatasync -e inject=fdatasync:delay_exit=1200000"
    testbed.ssh("cp2", f"systemd-run --unit=slow {delay} -p $(systemctl show --property=MainPID --value etcd)")
    try:
        assert first_problem(testbed, "etcd-disk-slow", "1.2 s")["where"] == "cp2"
        assert "systemctl restart" not in testbed.run("status").text
    finally:
        testbed.ssh("cp2", "systemctl stop slow")
    require_repaired(testbed)  # slow writes are reported for another minute
    testbed.write({})
    testbed.run("up").expect()


@pytest.mark.variant("hosts")
def test_the_interfaces_get_another_name(testbed: Testbed) -> None:
    for old, new in (("eth0", "ens5"), ("ens5", "eth0")):
        Damage(ALL, f"ip link set {old} name {new} && systemctl restart kube-endpoint-keepalived").do(testbed)
        wait_until_healthy(testbed)


def test_the_trouble_of_applications_is_not_the_clusters(testbed: Testbed) -> None:
    volume = {"name": "config", "configMap": {"name": "missing"}}
    mount = {
        "name": "volume",
        "image": "registry.invalid/none",
        "volumeMounts": [{"name": "config", "mountPath": "/c"}],
    }
    new_pod("volume", volumes=[volume], containers=[mount]).do(testbed)
    new_pod("image", containers=[{"name": "image", "image": "registry.invalid/none"}]).do(testbed)
    new_pod("room", nodeSelector={"none": "such"}).do(testbed)
    new_pod("sysctl", securityContext={"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "x"}]}).do(testbed)
    testbed.kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted")
    try:
        testbed.ssh("cp1", "sleep 50", timeout=70)
        testbed.run("status").expect()
    finally:
        testbed.kubectl("label namespace default pod-security.kubernetes.io/enforce-")


@pytest.mark.variant("hosts")
def test_saturated_hosts_lose_no_quorum(testbed: Testbed) -> None:
    testbed.write({"timeouts": {"scale": 1}})
    testbed.on_all("systemd-run --unit=busy sh -c 'for n in 1 2 3 4; do while :; do :; done & done; wait'")
    try:
        with ThreadPoolExecutor(2) as pool:
            reports = [*pool.map(lambda _: damage.problems(testbed), range(6))]
    finally:
        testbed.on_all("systemctl stop busy")
        testbed.write({})
    for problem in (problem for report in reports for problem in report):
        assert not problem["code"].startswith(("etcd-no-", "etcd-member-down")), problem
        assert not re.search("recover|restore|node replace|node remove", problem["next"]), problem
    require_repaired(testbed)
