"""Damage to nodes and to objects in the cluster: `status` names its cause, and its advice repairs it."""

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.facts.installed.baseline import BASELINE
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import parse_certificate
from kbootstrap.pki.issue import issue_certificate
from tests.support.e2e.damage import UNHEALTHY, Damage
from tests.support.e2e.repairs import UP, Case, blocked, require_repaired, require_reported
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until_healthy

HOST_PORT = (
    '[{"op":"add","path":"/spec/template/spec/containers/0/ports","value":[{"containerPort":8080,"hostPort":8089}]},'
    '{"op":"add","path":"/spec/template/spec/nodeName","value":"w1"}]'
)
DEAD_API = {
    "apiVersion": "apiregistration.k8s.io/v1",
    "kind": "APIService",
    "metadata": {"name": "v1.gone.example.com"},
    "spec": {
        "group": "gone.example.com",
        "version": "v1",
        "groupPriorityMinimum": 100,
        "versionPriority": 100,
        "service": {"namespace": "default", "name": "gone"},
    },
}
DNS, ADDON = "kubectl -n kube-system", "kubectl -n local-path-storage"
KUBELET_CONFIG = "/var/lib/kubelet/config.yaml"
RESTART_KUBE_PROXY = "systemctl restart kube-proxy.service"


def created(item: dict) -> Damage:
    return Damage("cp1", f"echo '{json.dumps(item)}' | kubectl create --filename=-")


CASES = {
    "flushed nftables": Case(Damage("w1", "nft flush ruleset"), ("no egress", "hostPort"), UP),
    # kube-proxy restores its table at the next change of any Service, so these two need a cluster at rest.
    "deleted table": Case(Damage("w2", "sleep 10; nft delete table ip kube-proxy"), ("Services do not work",), UP),
    "flushed map": Case(
        Damage("w2", "sleep 10; nft flush map ip kube-proxy service-ips"), ("w2: the DNS Service",), RESTART_KUBE_PROXY
    ),
    "bounced link": Case(
        Damage("w2", "ip link set flannel.1 down && ip link set flannel.1 up"), ("w2: no route to the pods of",), UP
    ),
    "deleted bridge": Case(Damage("w1", "ip link delete cni0"), ("not attached to the bridge", "default/web-"), UP),
    "no forwarding": Case(Damage("w1", "sysctl --write net.ipv4.ip_forward=0"), ("net.ipv4.ip_forward is 0",), UP),
    "blocked API": blocked("w2", "output", "tcp dport 6443", "w2: cannot reach the API", "check its network"),
    "emptied credentials": Case(
        Damage("w1", ": >/etc/kubernetes/kubelet.conf; : >/etc/kubernetes/pki/ca.crt"),
        ("/etc/kubernetes/kubelet.conf", "/etc/kubernetes/pki/ca.crt"),
        UP,
    ),
    "deleted configuration": Case(Damage("w1", "rm /var/lib/kube-proxy/config.yaml"), ("config.yaml (missing)",), UP),
    "disabled unit": Case(Damage("w2", "systemctl disable kubelet"), ("would not start at boot: kubelet",), UP),
    "stopped kubelet": Case(Damage("w2", "systemctl stop kubelet"), ("(dead): kubelet", "node is not Ready"), UP),
    "hung daemon": Case(
        Damage("w1", "systemctl kill --signal=STOP --kill-who=main kube-proxy"),
        ("w1: kube-proxy hangs: it is frozen",),
        RESTART_KUBE_PROXY,
    ),
    "deleted node": Case(Damage("cp1", "kubectl delete node w1"), ("w1: is not a node",), UP),
    "node without a host": Case(
        created({"apiVersion": "v1", "kind": "Node", "metadata": {"name": "old"}}),
        ("old: the node is not Ready",),
        "kbootstrap node remove old --gone",
    ),
    # All lab hosts share one disk, so the threshold rises instead.
    "disk pressure": Case(
        Damage("w2", f"echo 'evictionHard: {{nodefs.available: 99%}}' >>{KUBELET_CONFIG} && systemctl restart kubelet"),
        ("w2: the node reports DiskPressure",),
        UP,
    ),
    "leftover cordon": Case(
        Damage("cp1", "kubectl cordon w2 && kubectl annotate node w2 kbootstrap.io/cordoned=r1"), ("no new pods",), UP
    ),
    "dead APIService": Case(
        created(DEAD_API),
        ("no namespace can be deleted", "kubectl delete apiservice v1.gone.example.com"),
        by_hand=Damage("cp1", "kubectl delete apiservice v1.gone.example.com"),
    ),
    "deleted CoreDNS": Case(
        Damage("cp1", f"{DNS} delete deployment/coredns service/kube-dns"),
        ("deployments/coredns", "services/kube-dns"),
        UP,
    ),
    "DNS Service without endpoints": Case(
        Damage("cp1", f"{DNS} set selector service kube-dns k8s-app=other"), ("its Service has no endpoints",), UP
    ),
    "CoreDNS scaled down": Case(Damage("cp1", f"{DNS} scale deployment coredns --replicas=0"), ("scaled to 0",), UP),
    "CoreDNS without an image": Case(
        Damage("cp1", f"{DNS} set image deployment/coredns coredns=registry.invalid/none"), ("of 2 pods are ready",), UP
    ),
    "wrong domain in the Corefile": Case(
        Damage(
            "cp1",
            f"{DNS} get configmap coredns --output=json | sed s/cluster.local/other.local/g | {DNS} replace -f - &&"
            f" {DNS} delete pods --selector=k8s-app=kube-dns --grace-period=1",
        ),
        ("cannot resolve",),
        UP,
    ),
    "deleted add-on": Case(Damage("cp1", f"{ADDON} delete deployments --all"), ("is not in the cluster",), UP),
    "add-on scaled down": Case(Damage("cp1", f"{ADDON} scale deployments --all --replicas=0"), ("scaled to 0",), UP),
    "add-on without an image": Case(
        Damage("cp1", f"{ADDON} set image deployments --all '*=registry.invalid/none' && {ADDON} delete rs --all"),
        ("local-path: 0 of 1 pods are ready",),
        UP,
    ),
    "deleted release": Case(
        Damage("cp1", "kubectl delete secrets --selector=owner=helm"), ("shop: the chart is not installed",), UP
    ),
}


@pytest.fixture(scope="module")
def testbed(repairs_journey: Testbed) -> Iterator[Testbed]:
    """The cluster, with the application as one pod on w1 that has a hostPort."""

    def roll_out(change: str, replicas: int) -> None:
        repairs_journey.kubectl(change)
        repairs_journey.kubectl(f"scale deployment web --replicas={replicas}")
        repairs_journey.ssh("cp1", "kubectl rollout status deployment/web --timeout=120s", timeout=130)

    roll_out(f"patch deployment web --type=json --patch='{HOST_PORT}'", 1)
    yield repairs_journey
    roll_out("rollout undo deployment web", 2)


@pytest.mark.parametrize("case", CASES)
@pytest.mark.variant("damage", draw=3)
def test_the_advice_repairs(testbed: Testbed, case: str) -> None:
    CASES[case].run(testbed)
    host_port = f"http://{testbed.spec.hosts['w1'].address}:8089/health"
    testbed.ssh("w1", f"curl --fail --silent --retry 20 --retry-all-errors {host_port}")


@pytest.mark.variant("other")
def test_coredns_gets_valid_tokens_after_its_service_account_was_deleted(testbed: Testbed) -> None:
    pods = "-n kube-system get pods --selector=k8s-app=kube-dns --output=name"
    before = set(testbed.kubectl(pods).split())
    Case(Damage("cp1", f"{DNS} delete serviceaccount coredns"), ("serviceaccounts/coredns",), UP).run(testbed)
    assert len(set(testbed.kubectl(pods).split()) - before) == len(before)


@pytest.mark.variant("other")
def test_pods_keep_their_network_when_the_cni_configuration_is_restored(testbed: Testbed) -> None:
    state = "cat /sys/class/net/cni0/ifindex; ls /var/lib/cni/networks/cbr0"
    before = testbed.ssh("w1", state)
    Case(Damage("w1", "rm /etc/cni/net.d/10-flannel.conflist"), ("no pod can start",), UP).run(testbed)
    assert testbed.ssh("w1", state) == before


@pytest.mark.variant("other")
def test_a_worker_that_was_deleted_from_the_inventory(testbed: Testbed) -> None:
    testbed.change({"hosts": {"w2": None}})
    try:
        testbed.run("up").expect(UNHEALTHY, "w2: is a node in the cluster, but not in the inventory", "add w2 back to")
    finally:
        testbed.write({})
    testbed.run("up").expect()


@pytest.mark.variant("other")
def test_a_cordon_by_hand_fails_neither_up_nor_verify(testbed: Testbed) -> None:
    testbed.kubectl("cordon w2")
    try:
        testbed.run("up").expect()
        testbed.run("verify", "--verbose").expect(0, "a user has cordoned it")
    finally:
        testbed.kubectl("uncordon w2")


@pytest.mark.variant("other")
def test_a_run_that_was_killed(testbed: Testbed) -> None:
    testbed.ssh("w1", "rm /var/lib/kube-proxy/config.yaml")
    testbed.kill_after(["up"], "ChangeMade")
    require_repaired(testbed, "kbootstrap resume", require_reported(testbed, "is unfinished"))


@pytest.mark.variant("other")
def test_a_reboot_that_was_killed(testbed: Testbed) -> None:
    boot_id = "cat /proc/sys/kernel/random/boot_id"
    before = testbed.on_all(boot_id, testbed.nodes)
    testbed.kill_after(["reboot", "--limit", "w2"], "PhaseStarted")
    require_reported(testbed, "`reboot --limit w2`", "`kbootstrap resume` continues it")
    testbed.run("resume").expect()
    wait_until_healthy(testbed)
    assert [host for host, now in testbed.on_all(boot_id, testbed.nodes).items() if now != before[host]] == ["w2"]


@pytest.mark.variant("other")
def test_certificates_that_expire_soon(testbed: Testbed) -> None:
    pki = "/etc/kubernetes/pki"
    ca = CA(*(testbed.ssh("cp1", f"cat {pki}/ca.{part}").encode() for part in ("crt", "key")))
    spec = parse_certificate(testbed.ssh("cp1", f"cat {pki}/apiserver.crt").encode()).spec
    old = issue_certificate(ca, spec, datetime.now(UTC) - timedelta(days=355), 365)
    for part, pem in zip(("crt", "key"), old, strict=True):
        testbed.ssh("cp1", f"cat >{pki}/apiserver.{part}", stdin=pem.decode())
    testbed.ssh("cp1", f"rm {BASELINE}")  # so that the files do not count as drift
    require_repaired(testbed, "kbootstrap certs renew", require_reported(testbed, "apiserver.crt expires in"))


@pytest.mark.variant("other")
def test_a_node_that_was_deleted_and_registered_by_hand(testbed: Testbed) -> None:
    testbed.kubectl("delete node w1")
    testbed.ssh("w1", "systemctl restart kubelet")
    require_repaired(testbed, UP, require_reported(testbed, "w1: flannel uses the pod CIDR"))


@pytest.mark.variant("other")
def test_up_fails_over_a_daemon_that_crashes(testbed: Testbed) -> None:
    """A drop-in is not kbootstrap's to remove, so only the final check can notice."""
    drop_in = "/etc/systemd/system/kube-proxy.service.d"
    testbed.ssh("w1", f"mkdir {drop_in} && printf '[Service]\\nRuntimeMaxSec=8\\n' >{drop_in}/x.conf")
    testbed.ssh("w1", "systemctl daemon-reload && systemctl restart kube-proxy && sleep 50", timeout=90)
    try:
        assert "is ready" not in testbed.run("up").expect(UNHEALTHY, "w1", "kube-proxy").text
    finally:
        testbed.ssh("w1", f"rm -r {drop_in} && systemctl daemon-reload && systemctl restart kube-proxy")
    testbed.run("up").expect(0, "is ready")


@pytest.mark.variant("other")
def test_up_fails_while_the_tunnel_is_blocked(testbed: Testbed) -> None:
    case = blocked("w1 w2", "input", "udp dport 8472")
    case.damage.do(testbed)
    try:
        assert "is ready" not in (outcome := testbed.run("up")).text
        assert (outcome.code != 0, "8472" in outcome.text) == (True, True), outcome.text
        require_reported(testbed, "cannot reach the CoreDNS pods", "open UDP port 8472")
    finally:
        case.by_hand.do(testbed)
    testbed.run("up").expect(0, "is ready")


@pytest.mark.variant("other")
def test_backups_that_are_missing_or_overdue(testbed: Testbed) -> None:
    everywhere = " ".join(testbed.control_planes)
    deleted = Damage(everywhere, "rm -rf /var/lib/kbootstrap/backups/*")
    testbed.change({"backup": None})
    testbed.run("up").expect()
    deleted.do(testbed)
    testbed.write({"backup": {"continuous": False}})
    testbed.run("up").expect(0, "created backup")
    Case(deleted, ("the hosts know of none",), "kbootstrap backup run").run(testbed)
    testbed.change({"backup": {"schedule": "*:*:0/20"}})
    testbed.run("up").expect()
    Case(Damage(everywhere, "systemctl stop etcd-backup.timer"), ("overdue",), UP).run(testbed)
    testbed.write({})
    testbed.run("up").expect()


def test_a_typo_in_a_manifest_does_not_block_a_repair(testbed: Testbed) -> None:
    (testbed.directory / "typo.yaml").write_text("kind: [")
    testbed.change({"manifests": {"typo": "typo.yaml"}})
    try:
        testbed.ssh("w2", "systemctl stop kubelet")
        testbed.run("status").expect(UNHEALTHY, "kubelet")
        testbed.run("up").expect(UNHEALTHY, "partly-applied")
        assert testbed.ssh("w2", "systemctl is-active kubelet") == "active"
        testbed.run("up").expect(3, "typo.yaml")
        testbed.kubectl("get configmap/shop namespace/local-path-storage")
    finally:
        testbed.write({})
    testbed.run("up").expect()


@pytest.mark.variant("other")
def test_the_cluster_is_verified_after_all_that(testbed: Testbed) -> None:
    testbed.run("verify").expect()
    testbed.require_converged()
