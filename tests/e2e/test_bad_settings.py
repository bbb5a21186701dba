"""Settings that `validate` accepts, and that break a cluster: each stops at the first host, which is rolled back.

Good ones go through, whatever else keeps the smoke test from working.
"""

import json
import signal
import time
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import IPv4Network

import pytest

from kbootstrap.facts.kubernetes.pods import SMOKE_TEST
from kbootstrap.lab.spec import standard
from tests.support.e2e import applications
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.local_images import saved_image
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Outcome, Testbed
from tests.support.e2e.waiting import wait_until
from tests.support.image_registry import ImageRegistry

FILES = {
    "scheduler.yaml": """\
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: {kubeconfig: /etc/kubernetes/scheduler.conf}
profiles: [{schedulerName: bin-packing}]
""",
    "images.kubeconfig": """\
{apiVersion: v1, kind: Config, current-context: c, users: [{name: u}],
 clusters: [{name: b, cluster: {server: "https://127.0.0.1:1/policy"}}],
 contexts: [{name: c, context: {cluster: b, user: u}}]}
""",
}
IMAGE_POLICY = {
    "imagePolicy": {
        "kubeConfigFile": "/etc/kubernetes/files/kube-apiserver/images.kubeconfig",
        "allowTTL": 50,
        "denyTTL": 50,
        "retryBackoff": 100,
        "defaultAllow": False,
    }
}
NO_CONTROLLERS = {"kube_controller_manager": {"extra_args": {"controllers": "bootstrapsigner,tokencleaner"}}}
NO_SANDBOX = {"kubelet": {"config": {"resolvConf": "/run/systemd/resolve/absent.conf"}}}
NO_PLUGIN = {"cniVersion": "1.0.0", "name": "own", "plugins": [{"type": "absent"}]}
MISTAKES = {
    "eviction": (
        {"kubelet": {"config": {"evictionHard": {"nodefs.available": "99%"}}}},
        "kubelet.config.evictionHard.nodefs.available",
        "DiskPressure",
    ),
    "max-pods": ({"kubelet": {"config": {"maxPods": 2}}}, "kubelet.config.maxPods", "OutOfpods"),
    "resolv-conf": (NO_SANDBOX, "kubelet.config.resolvConf", "absent.conf"),
    "cluster-dns": ({"kubelet": {"config": {"clusterDNS": ["198.18.151.99"]}}}, "kubelet.config.clusterDNS", ".99"),
    "late-exit": (
        {"kubelet": {"config": {"kubeReservedCgroup": "/absent", "enforceNodeAllocatable": ["pods", "kube-reserved"]}}},
        "kubelet.config.kubeReservedCgroup",
        "kubelet.service",
    ),
    "forwarding": (
        {"host": {"sysctls": {"net.ipv4.ip_forward": 0}}},
        "host.sysctls.net.ipv4.ip_forward",
        "pods cannot",
    ),
    "cni-file": (
        {"host": {"files": {"/etc/cni/net.d/00-own.conflist": {"content": json.dumps(NO_PLUGIN)}}}},
        "host.files./etc/cni/net.d/00-own.conflist",
        "absent",
    ),
    "always-pull": (
        {"kube_apiserver": {"admission_plugins": {"AlwaysPullImages": {}}}},
        "kube_apiserver.admission_plugins.AlwaysPullImages",
        "new pods do not start",
    ),
    "corefile": (
        {"dns": {"plugins": {"template": "IN A {\n match (^|[.])example[.]test[.]$\n rcode NXDOMAIN\n}"}}},
        "dns.plugins.template",
        "trial pod",
    ),
    "request-size": (
        {"etcd": {"extra_args": {"max-request-bytes": "1536"}}},
        "etcd.extra_args.max-request-bytes",
        "etcd rejects large objects",
    ),
    "controllers": (NO_CONTROLLERS, "kube_controller_manager.extra_args.controllers", "Deployments get no pods"),
    "profile": (
        {
            "kube_scheduler": {
                "files": {"config.yaml": "scheduler.yaml"},
                "extra_args": {"config": "/etc/kubernetes/files/kube-scheduler/config.yaml"},
            }
        },
        "kube_scheduler.extra_args.config",
        "pods are not scheduled",
    ),
    "image-policy": (
        {
            "kube_apiserver": {
                "files": {"images.kubeconfig": "images.kubeconfig"},
                "admission_plugins": {"ImagePolicyWebhook": IMAGE_POLICY},
            }
        },
        "kube_apiserver.admission_plugins.ImagePolicyWebhook",
        "connection refused",
    ),
    "kubelet-address": (
        {"kube_apiserver": {"extra_args": {"kubelet-preferred-address-types": "ExternalIP"}}},
        "kube_apiserver.extra_args.kubelet-preferred-address-types",
        "logs and exec",
    ),
}
"""The edit, its key, and a part of the evidence."""

AGENT = """\
name: agent
phases:
  - phase: agent
    hosts: plain-worker
    rolling: true
    guards: [no-new-failures, drained]
    gates: [node-ready]
    steps:
      - file: {path: /etc/agent.conf, content: "exec COMMAND"}
      - file: {path: /etc/systemd/system/agent.service, content: "[Service]\\nExecStart=/bin/sh /etc/agent.conf\\n[Install]\\nWantedBy=multi-user.target"}
      - unit: {name: agent.service, inputs: [/etc/agent.conf]}
"""  # noqa: E501


@pytest.fixture(scope="module")
def cluster(testbeds: TestbedFactory) -> Testbed:
    testbed = testbeds(standard(name=f"{PREFIX}bad", subnet=IPv4Network("198.18.151.0/24")), DEFAULT_TIMEOUTS)
    for name, text in FILES.items():
        (testbed.directory / name).write_text(text)
    testbed.run("up").expect()
    applications.deploy(testbed)
    return testbed


@pytest.fixture
def testbed(cluster: Testbed) -> Iterator[Testbed]:
    """Afterward, the corrected inventory and one `up` must leave a healthy cluster without the test's objects."""
    yield cluster
    cluster.write({})
    cluster.run("up").expect()
    assert cluster.kubectl(f"get all,endpointslices,configmaps -A --selector={SMOKE_TEST} --output=name") == ""
    assert {
        *cluster.on_all("ls /run/kbootstrap/undo 2>/dev/null; pgrep -fc '[p]ython3 -I -S - /proc' || :").values()
    } == {"0"}
    assert {*cluster.on_all("grep -ls kbootstrap-smoke /var/lib/cni/results/* || :").values()} == {""}
    cluster.run("status").expect()


@contextmanager
def counting_failures(testbed: Testbed, allowed: float = 0) -> Iterator[None]:
    """Request the application through the workers, and allow this share of the requests to fail."""
    probe = applications.everywhere(testbed)
    probe.hosts = tuple(str(testbed.spec.hosts[name].address) for name in ("w1", "w2"))
    with probing(probe):
        yield
    testbed.note(f"{len(probe.failures())} of {len(probe.requests)} requests failed")
    assert len(probe.failures()) <= allowed * len(probe.requests)


def correct_inventory(testbed: Testbed) -> None:
    """After a stopped rollout, going back is the repair: `up` must not warn of an outdated inventory."""
    testbed.write({})
    assert "earlier values" not in testbed.run("up").expect().text


def events(text: str) -> list[dict]:
    return [json.loads(line) for line in text.splitlines()]


@pytest.mark.parametrize("mistake", MISTAKES)
def test_a_bad_setting_stops_at_the_first_host_that_it_harms(testbed: Testbed, mistake: str) -> None:
    edit, key, evidence = MISTAKES[mistake]
    testbed.write(edit)
    with counting_failures(testbed):
        *progress, last = events(testbed.run("up", "--json").expect(7, evidence).out)
    error, [failed] = last["error"], [event for event in progress if event.get("error")]
    testbed.note(f"{failed['host']} failed after {failed['seconds']:.0f} s: {json.dumps(error)}")
    assert any(changed.startswith(key) for changed in error["details"]["changed_keys"])
    assert error["commands"][0] == ["up"]
    if mistake != "corefile":
        assert error["details"]["outcome"] == [f"{failed['host']}: rolled back, and passes its checks again"]
    if mistake != "max-pods":  # it does not harm a host with one pod
        assert error["details"]["changed_hosts"] == []
        testbed.run("status").expect()
        testbed.run("verify", "--quick").expect(0, "tests passed (")
    correct_inventory(testbed)


def test_a_mistyped_mirror_stops_at_one_node(testbed: Testbed) -> None:
    archive, pull = testbed.directory / "shop.tar", "crictl pull images.example/shop:1"
    archive.write_bytes(saved_image("images.example/shop:1", {"shop": b"1"}, {}))
    with ImageRegistry(str(testbed.spec.control_machine), {"shop": archive}, root="/v2/hub").serving() as registry:
        mirror, mistyped = f"http://{registry.host}/v2/hub", f"http://{registry.host}/v2/hbu"

        def use(*mirrors: str) -> Outcome:
            testbed.write({"containerd": {"registries": {"images.example": {"mirrors": [*mirrors]}}}})
            return testbed.run("up")

        use(mirror).expect()
        testbed.on_all(pull)
        use(mistyped).expect(7, "w1", "the node cannot pull images", "rolled back, and passes its checks again")
        testbed.on_all(pull)
        assert "unknown whether" not in use(mistyped, mirror).expect().text
        testbed.on_all("crictl rmi images.example/shop:1")


def test_a_change_that_needs_all_nodes_goes_through(testbed: Testbed) -> None:
    testbed.write({"flannel": {"port": 4789}, "kube_proxy": {"config": {"nodePortAddresses": ["127.0.0.0/8"]}}})
    assert "smoke test" not in testbed.run("up").expect().text
    testbed.write({})
    testbed.run("up").expect()


def running_controllers(testbed: Testbed) -> int:
    states = testbed.on_all("systemctl is-active kube-controller-manager || :", testbed.control_planes)
    return [*states.values()].count("active")


def leaders_work(testbed: Testbed) -> bool:
    name = f"proof-{time.time_ns()}"
    testbed.kubectl(f"create deployment {name} --image=registry.invalid/none:0")
    time.sleep(3)
    nodes = testbed.kubectl(f"get pods --selector=app={name} --output=jsonpath='{{.items[*].spec.nodeName}}'")
    testbed.kubectl(f"delete deployment {name} --wait=false")
    return bool(nodes)


@pytest.mark.parametrize("how", [signal.SIGKILL, signal.SIGSTOP], ids=["killed", "asleep"])
@pytest.mark.parametrize("during", ["smoke-test", "handover", "undo"])
def test_a_run_that_dies_leaves_leaders_and_the_next_one_cleans_up(testbed: Testbed, during: str, how: int) -> None:
    """A stopped process, like a laptop that sleeps, closes no connection."""
    testbed.write(NO_SANDBOX if during == "smoke-test" else NO_CONTROLLERS)
    with testbed.start("up", "--json") as process:
        try:
            next(
                line
                for line in process.stdout
                if ("rolling the host back" if during == "undo" else "restart k") in line
            )
            if during == "smoke-test":
                pods = f"get pods -A --selector={SMOKE_TEST} --output=name"
                wait_until(lambda: bool(testbed.kubectl(pods)), seconds=60, what="the test has pods")
            elif during == "handover":
                wait_until(lambda: running_controllers(testbed) == 1, seconds=60, what="the others have stopped")
                time.sleep(6)
            process.send_signal(how)
            seconds = wait_until(lambda: leaders_work(testbed), seconds=90, what="the leaders work")
            testbed.note(f"the leaders work after {seconds:.0f} s")
        finally:
            process.kill()
    if during != "undo":
        testbed.run("up").expect(7, "not rolled back: it had a change from an earlier run")
    correct_inventory(testbed)


def test_a_unit_of_a_playbook_must_stay_up_and_its_node_returns_first(testbed: Testbed) -> None:
    playbook = testbed.directory / "agent.yml"

    def run(command: str):
        playbook.write_text(AGENT.replace("COMMAND", command))
        return testbed.run("playbook", "run", str(playbook))

    def cordoned() -> str:
        return testbed.kubectl("get nodes --field-selector=spec.unschedulable=true --output=name")

    run("sleep infinity").expect()
    with counting_failures(testbed):
        run("false").expect(7, "w1: agent.service has exited")
        assert (cordoned(), testbed.ssh("w2", "systemctl is-active agent")) == ("node/w1", "active")
        run("sleep 100000").expect()
    assert cordoned() == ""


def change_w1(testbed: Testbed, number: int) -> str:
    """Apply a good change to one node, and return the output."""
    testbed.change({"hosts": {"w1": {"kubelet": {"config": {"podPidsLimit": 4000 + number}}}}})
    return testbed.run("up").expect(0, "is ready").text


def test_a_full_node_stops_no_good_change(testbed: Testbed) -> None:
    pods = testbed.kubectl("get pods -A --field-selector=spec.nodeName=w1,status.phase=Running --output=name").split()
    testbed.write({"hosts": {"w1": {"kubelet": {"config": {"maxPods": len(pods)}}}}})
    testbed.run("up", "--no-smoke-test").expect()
    assert "unknown whether a new pod starts: OutOfpods" in change_w1(testbed, 1)


def test_a_quota_stops_no_good_change(testbed: Testbed) -> None:
    testbed.kubectl("-n kube-system create quota own --hard=pods=1")
    try:
        assert "smoke test: unknown whether" in change_w1(testbed, 2)
        testbed.run("verify", "--quick").expect(7, "the test's pod cannot start", "exceeded quota")
    finally:
        testbed.kubectl("-n kube-system delete quota own")


def test_a_broken_cluster_is_repaired(testbed: Testbed) -> None:
    testbed.write(NO_SANDBOX | NO_CONTROLLERS)
    testbed.run("up", "--no-smoke-test").expect()
    testbed.run("verify", "--quick").expect(7, "new pods do not start", "Deployments get no pods")
