"""The cluster-wide suites pass on a recorded healthy cluster, and each test fails on its fault."""

import copy
import dataclasses
import json
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any

import pytest

from kbootstrap.model.cluster import Cluster, Role
from kbootstrap.model.sections.addons import Addons
from kbootstrap.verify.catalogue import cluster_suites
from kbootstrap.verify.reports.report import CLUSTER, CaseOutcome, OutcomeStatus
from kbootstrap.verify.support import waiting
from tests.support.verify.world import (
    Answer,
    RecordedHost,
    RecordedKube,
    failed_tests,
    functions,
    outcomes_of,
    recorded,
    recorded_cluster,
    recorded_host,
    recorded_kube,
    use_kube,
    with_addons,
)

NODES = "/api/v1/nodes"
LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases"
DNS = "/apis/apps/v1/namespaces/kube-system/deployments/coredns"
DNS_SERVICE = "/api/v1/namespaces/kube-system/services/kube-dns"
DNS_PODS = "/api/v1/namespaces/kube-system/pods"
API_SERVICES = "/apis/apiregistration.k8s.io/v1/apiservices"
HOLDS_VIP = "2: eth0    inet 198.18.8.100/32 scope global eth0\n"
DIGEST = f"{'0' * 64}  -\n"
ETCD = next(response[1] for command, response in recorded("hosts")["cp1"].items() if "member list" in command)


def run(
    monkeypatch: pytest.MonkeyPatch, hosts: dict[str, RecordedHost], api: RecordedKube, suites: tuple[str, ...]
) -> list[CaseOutcome]:
    use_kube(monkeypatch, api)
    return outcomes_of(CLUSTER, suites, hosts)


def healthy_hosts() -> dict[str, RecordedHost]:
    return {name: recorded_host(name) for name in recorded("hosts")}


@dataclass
class TwoMembers:
    """The responses of two members: their shared member list and their statuses."""

    members: list[dict[str, Any]]
    first: dict[str, Any]
    second: dict[str, Any]
    only_second: list[dict[str, Any]] = dataclasses.field(default_factory=list)
    """Entries that only the second member has in its list."""

    def answers(self) -> dict[str, Answer]:
        response = {"cp1": (self.members, self.first), "w1": ([*self.members, *self.only_second], self.second)}
        return {
            name: Answer(
                "member list",
                f"{json.dumps({'members': members})}\n-- kbootstrap --\n{json.dumps([{'Status': status}])}\n",
            )
            for name, (members, status) in response.items()
        }


def two_members() -> TwoMembers:
    """The recorded member, and a healthy second one on w1."""
    listed, _, own = ETCD.partition("-- kbootstrap --")
    members, first = json.loads(listed)["members"], json.loads(own)[0]["Status"]
    second = copy.deepcopy(first)
    second["header"]["member_id"] = 7
    return TwoMembers([*members, {"ID": 7, "name": "w1"}], first, second)


def two_member_cluster() -> Cluster:
    hosts = tuple(
        dataclasses.replace(host, roles=host.roles | {Role.ETCD} if host.name == "w1" else host.roles)
        for host in recorded_cluster().hosts
    )
    return dataclasses.replace(recorded_cluster(), hosts=hosts)


def _learner(etcd: TwoMembers) -> None:
    etcd.members[1]["isLearner"] = True


def _unknown_member(etcd: TwoMembers) -> None:
    etcd.members.append({"ID": 8, "name": "old"})


def _stale_member_list(etcd: TwoMembers) -> None:
    etcd.only_second.append({"ID": 8, "name": "old"})


def _never_started(etcd: TwoMembers) -> None:
    etcd.members.append({"ID": 8})


def _no_leader(etcd: TwoMembers) -> None:
    etcd.first["leader"] = etcd.second["leader"] = 0


def _two_leaders(etcd: TwoMembers) -> None:
    etcd.second["leader"] = 7


def _two_clusters(etcd: TwoMembers) -> None:
    etcd.second["header"]["cluster_id"] = 5


def _lagging(etcd: TwoMembers) -> None:
    etcd.second["raftIndex"] += 10_000


def _old_version(etcd: TwoMembers) -> None:
    etcd.second["version"] = "3.5.0"


def _alarm(etcd: TwoMembers) -> None:
    etcd.first["errors"] = ["memberID:1 alarm:NOSPACE"]


def _full(etcd: TwoMembers) -> None:
    etcd.first["dbSize"] = 7 * 2**30


ETCD_FAULTS: list[tuple[str, Callable[[TwoMembers], None]]] = [
    ("test_members", _learner),
    ("test_members", _unknown_member),
    ("test_one_list", _stale_member_list),
    ("test_members", _never_started),
    ("test_one_leader", _no_leader),
    ("test_one_leader", _two_leaders),
    ("test_one_cluster", _two_clusters),
    ("test_one_history", _lagging),
    ("test_one_version", _old_version),
    ("test_alarms", _alarm),
    ("test_space", _full),
]


def run_etcd_suite(answers: dict[str, Answer]) -> list[CaseOutcome]:
    hosts = {name: recorded_host(name, answers[name]) for name in ("cp1", "w1")}
    return outcomes_of(CLUSTER, ["cluster/test_etcd.py"], hosts, cluster=two_member_cluster())


@pytest.mark.parametrize(("test", "break_it"), ETCD_FAULTS)
def test_an_etcd_fault_fails_exactly_its_test(test: str, break_it: Callable[[TwoMembers], None]) -> None:
    etcd = two_members()
    break_it(etcd)
    assert failed_tests(run_etcd_suite(etcd.answers())) == {test}


def test_a_healthy_etcd_passes() -> None:
    assert failed_tests(run_etcd_suite(two_members().answers())) == set()


def test_an_unresponsive_member_is_named() -> None:
    silent = {"w1": Answer("member list", exit_code=1, stderr="Error: context deadline exceeded")}
    outcomes = run_etcd_suite({**two_members().answers(), **silent})
    assert failed_tests(outcomes) == {"test_all_answer"}
    [finding] = [outcome.finding for outcome in outcomes if outcome.finding]
    assert finding.found == "w1: Error: context deadline exceeded"


def test_an_unresponsive_etcd_is_reported_once() -> None:
    silence = Answer("member list", exit_code=1, stderr="Error: context deadline exceeded")
    assert failed_tests(run_etcd_suite({"cp1": silence, "w1": silence})) == {"test_all_answer"}


@dataclass(frozen=True)
class HostFault:
    """A fault that appears in the output of a command on hosts."""

    suite: str
    test: str
    broken: dict[str, Answer]

    def __str__(self) -> str:
        return f"{self.suite}: {self.test}"


HOST_FAULTS = [
    HostFault("endpoint", "test_vip_holder", {"w1": Answer("address show", HOLDS_VIP)}),
    HostFault("endpoint", "test_vip_holder", {"cp1": Answer("address show", "")}),
    HostFault(
        "endpoint", "test_vip_holder", {"cp1": Answer("address show", ""), "w1": Answer("address show", HOLDS_VIP)}
    ),
    HostFault(
        "endpoint", "test_vip_holder", {"cp1": Answer("address show", exit_code=1, stderr="Cannot open netlink")}
    ),
    HostFault("leaders", "test_leader[kube-scheduler]", {"cp1": Answer(":10259 .*/metrics", "0\n")}),
    HostFault("hosts", "test_authority[/etc/kubernetes/pki/ca.crt]", {"w1": Answer("<.*/pki/ca.crt", DIGEST)}),
    HostFault("hosts", "test_clocks", {"w1": Answer("^date", "1700000000.0\n")}),
]


@pytest.mark.parametrize("fault", HOST_FAULTS, ids=str)
def test_a_host_fault_is_detected(fault: HostFault, monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = healthy_hosts()
    for name, answer in fault.broken.items():
        hosts[name] = recorded_host(name, answer)
    outcomes = run(monkeypatch, hosts, recorded_kube(), (f"cluster/test_{fault.suite}.py",))
    assert failed_tests(outcomes) == {fault.test}


def test_keys_that_differ_between_control_planes_are_detected() -> None:
    """The recording has one control plane; a copy of it is the second."""
    second = {"w1": frozenset({Role.CONTROL_PLANE}), "cp1": frozenset({Role.CONTROL_PLANE})}
    cluster = recorded_cluster()
    hosts = tuple(dataclasses.replace(host, roles=second[host.name]) for host in cluster.hosts)
    cp1 = recorded_host("cp1")
    other = RecordedHost("w1", cp1.answers, [Answer("<.*/sa.key", DIGEST)])
    outcomes = outcomes_of(
        CLUSTER,
        ["cluster/test_hosts.py"],
        {"cp1": cp1, "w1": other},
        cluster=dataclasses.replace(cluster, hosts=hosts),
    )
    assert failed_tests(outcomes) == {"test_shared_key[/etc/kubernetes/pki/sa.key]"}


@pytest.mark.parametrize(
    ("at_first", "later", "failed"),
    [
        (("cp1", "w1"), ("cp1", "w1"), set()),
        (("cp1",), ("cp1", "w1"), set()),  # it has just joined
        (("cp1",), ("cp1",), {"test_nodes"}),
    ],
)
def test_metrics_server(
    at_first: tuple[str, ...], later: tuple[str, ...], failed: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    api = recorded_kube()

    def tell(names: tuple[str, ...]) -> None:
        figures = [{"metadata": {"name": name}, "usage": {"cpu": "151m", "memory": "900Mi"}} for name in names]
        api.objects["/apis/metrics.k8s.io/v1beta1/nodes"] = {"items": figures}

    tell(at_first)
    monkeypatch.setattr("time.monotonic", partial(next, count(0, 10)))
    monkeypatch.setattr("time.sleep", lambda _seconds: tell(later))
    assert failed_tests(run(monkeypatch, {}, api, ("cluster/test_metrics_server.py",))) == failed


@pytest.mark.parametrize(
    ("broken", "response", "failed"),
    [
        ("kube-system' http://198.18.8.12:30008", "200", set()),
        ("kube-system' http://198.18.8.12:30008", "404", {"test_nodes[traefik]"}),
        ("traefik-shop' http://198.18.8.12:30108", "000", {"test_nodes[traefik-shop]"}),
    ],
)
def test_traefik(broken: str, response: str, failed: set[str]) -> None:
    """Each instance is queried at its own port."""
    healthy = Answer(r"http://198.18.8.1[12]:30[012]08/ping", "200")
    hosts = {
        "cp1": recorded_host("cp1", healthy),
        "w1": recorded_host("w1", Answer(f"{broken}/ping", response), healthy),
    }
    assert failed_tests(outcomes_of(CLUSTER, ["cluster/test_traefik.py"], hosts, cluster=with_addons())) == failed


@pytest.mark.parametrize(
    ("acme", "failed"),
    [
        ({"status": "True"}, set()),
        ({"status": "False", "message": "no account"}, {"test_issuers"}),
        ({}, {"test_issuers"}),
    ],
)
def test_cert_manager(acme: dict[str, str], failed: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    api = recorded_kube()
    response = {
        "applications": [{"type": "Ready", "status": "True"}],
        "acme": [{"type": "Ready", **acme}] if acme else [],
    }
    items = [{"metadata": {"name": name}, "status": {"conditions": entries}} for name, entries in response.items()]
    api.objects["/apis/cert-manager.io/v1/clusterissuers"] = {"items": items}
    use_kube(monkeypatch, api)
    assert failed_tests(outcomes_of(CLUSTER, ["cluster/test_cert_manager.py"], {}, cluster=with_addons())) == failed
    for marker, expected in (("", failed), ("isolated", set())):
        hosts = {"w1": recorded_host("w1", Answer("/isolated ", marker))}
        outcomes = outcomes_of(CLUSTER, ["cluster/test_cert_manager.py"], hosts, cluster=with_addons())
        assert failed_tests(outcomes) == expected


@pytest.mark.parametrize(
    ("classes", "failed"),
    [(["local-path"], set()), ([], {"test_default_class"}), (["local-path", "ceph"], {"test_default_class"})],
)
def test_default_storage_class(classes: list[str], failed: set[str], monkeypatch: pytest.MonkeyPatch) -> None:
    api = recorded_kube()
    marked = {"annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}
    items = [{"metadata": {"name": "other"}}, *({"metadata": {"name": name, **marked}} for name in classes)]
    api.objects["/apis/storage.k8s.io/v1/storageclasses"] = {"items": items}
    use_kube(monkeypatch, api)
    assert failed_tests(outcomes_of(CLUSTER, ["cluster/test_local_path.py"], {}, cluster=with_addons())) == failed


@pytest.mark.parametrize(
    ("w1", "fails"),
    [("nas:/volumes /srv/volumes", False), ("nas:/backups /srv/volumes", True), ("/dev/sda1 /", True)],
)
def test_shared_directory(w1: str, fails: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    shared = Addons.model_validate({"local-path": {"path": "/srv/volumes", "shared": True, "default_class": False}})
    cluster = recorded_cluster()
    cluster = dataclasses.replace(cluster, settings=cluster.settings.model_copy(update={"addons": shared}))
    hosts = {
        "cp1": recorded_host("cp1", Answer("findmnt .*/srv/volumes", "nas:/volumes /srv/volumes")),
        "w1": recorded_host("w1", Answer("findmnt .*/srv/volumes", w1)),
    }
    use_kube(monkeypatch, recorded_kube())
    outcomes = outcomes_of(CLUSTER, ["cluster/test_local_path.py"], hosts, cluster=cluster)
    assert failed_tests(outcomes) == ({"test_shared_folder"} if fails else set())


def node(api: RecordedKube, name: str) -> dict[str, Any]:
    found: dict[str, Any] = next(item for item in api.objects[NODES]["items"] if item["metadata"]["name"] == name)
    return found


def _not_ready(api: RecordedKube) -> None:
    for condition in node(api, "w1")["status"]["conditions"]:
        if condition["type"] == "Ready":
            condition |= {"status": "Unknown", "message": "Kubelet stopped posting node status."}


def _under_pressure(api: RecordedKube) -> None:
    for condition in node(api, "w1")["status"]["conditions"]:
        if condition["type"] == "DiskPressure":
            condition["status"] = "True"


def _cordoned(api: RecordedKube) -> None:
    node(api, "w1")["spec"]["unschedulable"] = True
    node(api, "w1")["metadata"]["annotations"]["kbootstrap.io/cordoned"] = "r1"


def _missing_node(api: RecordedKube) -> None:
    api.objects[NODES]["items"] = [item for item in api.objects[NODES]["items"] if item["metadata"]["name"] != "w1"]


def _old_kubelet(api: RecordedKube) -> None:
    node(api, "w1")["status"]["nodeInfo"]["kubeletVersion"] = "v1.35.8"


def _other_address(api: RecordedKube) -> None:
    node(api, "w1")["status"]["addresses"][0]["address"] = "10.0.0.1"


def _no_label(api: RecordedKube) -> None:
    del node(api, "cp1")["metadata"]["labels"]["node-role.kubernetes.io/control-plane"]


def _no_taint(api: RecordedKube) -> None:
    node(api, "cp1")["spec"].pop("taints")


def _left_label(api: RecordedKube) -> None:
    node(api, "w1")["metadata"]["labels"]["left"] = "behind"
    node(api, "w1")["metadata"]["annotations"]["kbootstrap.io/labels"] = "left,node-role.kubernetes.io/worker"


def _left_taint(api: RecordedKube) -> None:
    node(api, "w1")["spec"]["taints"] = [{"key": "left", "value": "behind", "effect": "NoExecute"}]
    node(api, "w1")["metadata"]["annotations"]["kbootstrap.io/taints"] = "left:NoExecute"


def _shared_cidr(api: RecordedKube) -> None:
    node(api, "w1")["spec"]["podCIDR"] = node(api, "cp1")["spec"]["podCIDR"]


def _cidr_outside(api: RecordedKube) -> None:
    node(api, "w1")["spec"]["podCIDR"] = "192.168.0.0/24"


def _dns_down(api: RecordedKube) -> None:
    api.objects[DNS]["status"]["readyReplicas"] = 1


def _dns_elsewhere(api: RecordedKube) -> None:
    api.objects[DNS_SERVICE]["spec"]["clusterIP"] = "10.96.0.99"


def _dns_on_one_node(api: RecordedKube) -> None:
    for pod in api.objects[DNS_PODS]["items"]:
        pod["spec"]["nodeName"] = "w1"


def _lease_lost(api: RecordedKube) -> None:
    api.objects[f"{LEASES}/kube-scheduler"]["spec"]["renewTime"] = "2026-01-01T00:00:00.000000Z"


def _no_lease(api: RecordedKube) -> None:
    del api.objects[f"{LEASES}/kube-scheduler"]


def _old_apiserver(api: RecordedKube) -> None:
    api.objects["/version"]["gitVersion"] = "v1.35.0"


def _dead_service(api: RecordedKube) -> None:
    api.objects[API_SERVICES]["items"][1]["status"]["conditions"][0]["status"] = "False"


API_FAULTS: list[tuple[str, str, Callable[[RecordedKube], None]]] = [
    ("api", "test_version", _old_apiserver),
    ("api", "test_services", _dead_service),
    ("leaders", "test_leader[kube-scheduler]", _lease_lost),
    ("leaders", "test_leader[kube-scheduler]", _no_lease),
    ("nodes", "test_names", _missing_node),
    ("nodes", "test_ready[w1]", _not_ready),
    ("nodes", "test_ready[w1]", _under_pressure),
    ("nodes", "test_ready[w1]", _cordoned),
    ("nodes", "test_version[w1]", _old_kubelet),
    ("nodes", "test_address[w1]", _other_address),
    ("nodes", "test_labels[cp1]", _no_label),
    ("nodes", "test_taints[cp1]", _no_taint),
    ("nodes", "test_labels[w1]", _left_label),
    ("nodes", "test_taints[w1]", _left_taint),
    ("nodes", "test_pod_ranges", _shared_cidr),
    ("nodes", "test_pod_ranges", _cidr_outside),
    ("nodes", "test_dns", _dns_down),
    ("nodes", "test_dns", _dns_elsewhere),
    ("nodes", "test_dns", _dns_on_one_node),
]


@pytest.mark.parametrize(("suite", "test", "break_it"), API_FAULTS)
def test_an_api_fault_fails_exactly_its_test(
    suite: str, test: str, break_it: Callable[[RecordedKube], None], monkeypatch: pytest.MonkeyPatch
) -> None:
    api = recorded_kube()
    break_it(api)
    assert failed_tests(run(monkeypatch, healthy_hosts(), api, (f"cluster/test_{suite}.py",))) == {test}


def test_a_healthy_cluster_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    outcomes = run(monkeypatch, healthy_hosts(), recorded_kube(), cluster_suites(recorded_cluster()))
    assert [outcome for outcome in outcomes if outcome.verdict is not OutcomeStatus.PASSED] == []
    seen = {f"{fault.suite}.{fault.test.partition('[')[0]}" for fault in HOST_FAULTS}
    seen |= {f"{suite}.{test.partition('[')[0]}" for suite, test, _ in API_FAULTS}
    seen |= {f"etcd.{test}" for test, _ in ETCD_FAULTS} | {"etcd.test_all_answer"}
    assert functions(outcomes) - seen == {"api.test_access", "hosts.test_shared_key"}, "never seen to fail"


@pytest.fixture(autouse=True)
def _no_time_for_elections(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(waiting, "ELECTION_SECONDS", 0.0)


def test_an_election_in_progress_is_awaited(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = healthy_hosts()
    broken = hosts["cp1"].broken = [Answer(":10259 .*/metrics", "0\n"), *hosts["cp1"].broken]
    monkeypatch.setattr(waiting, "ELECTION_SECONDS", 20.0)
    monkeypatch.setattr("time.sleep", lambda _seconds: broken.pop(0))
    assert failed_tests(run(monkeypatch, hosts, recorded_kube(), ("cluster/test_leaders.py",))) == set()
    assert sum(":10259 " in command for command in hosts["cp1"].commands) == 2


def test_a_leaders_hostname_may_differ_from_the_inventory(monkeypatch: pytest.MonkeyPatch) -> None:
    """Cloud hosts have provider-assigned hostnames, which appear in leases."""
    api = recorded_kube()
    for daemon in ("kube-controller-manager", "kube-scheduler"):
        api.objects[f"{LEASES}/{daemon}"]["spec"]["holderIdentity"] = "ip-10-0-0-11_a5d7d3ed"
    assert failed_tests(run(monkeypatch, healthy_hosts(), api, ("cluster/test_leaders.py",))) == set()


def test_a_leader_that_cannot_be_queried_is_not_a_failure(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = {"w1": recorded_host("w1")}
    assert failed_tests(run(monkeypatch, hosts, recorded_kube(), ("cluster/test_leaders.py",))) == set()


def test_without_api_access_one_test_fails_and_the_others_are_skipped() -> None:
    outcomes = outcomes_of(CLUSTER, cluster_suites(recorded_cluster()), healthy_hosts(), api="cp1: connection refused")
    assert failed_tests(outcomes) == {"test_access"}
    assert sum(outcome.verdict is OutcomeStatus.SKIPPED for outcome in outcomes) > 10


def test_nothing_passes_if_no_host_is_reachable() -> None:
    outcomes = outcomes_of(CLUSTER, cluster_suites(recorded_cluster()), {}, api="no control-plane host can be reached")
    assert failed_tests(outcomes) == {"test_access"}
    assert {outcome.verdict for outcome in outcomes} == {OutcomeStatus.FAILED, OutcomeStatus.SKIPPED}


def test_a_host_that_cannot_be_queried_is_not_a_vip_holder(monkeypatch: pytest.MonkeyPatch) -> None:
    hosts = healthy_hosts() | {"w1": recorded_host("w1", Answer("address show", exit_code=1, stderr="no netlink"))}
    assert failed_tests(run(monkeypatch, hosts, recorded_kube(), ("cluster/test_endpoint.py",))) == set()


GATHERERS = [f"/api/v1/namespaces/monitoring/services/monitoring-{number}:8428/proxy" for number in range(2)]


def _up(instance: str, job: str, value: str = "1") -> dict[str, Any]:
    return {"metric": {"instance": instance, "job": job}, "value": [0, value]}


@pytest.mark.parametrize(
    ("second", "error", "failed"),
    [
        ([_up("w1", "node"), _up("w1", "kubelet")], "", set()),
        ([], "", {"test_metrics"}),
        ([_up("w1", "node"), _up("w1", "kubelet", "0")], "", {"test_metrics"}),
        ([_up("w1", "node")], "unknown function", {"test_alerts", "test_own_alerts"}),
        ([_up("w1", "node")], "reload", {"test_own_alerts"}),
        ([_up("w1", "node")], "dashboards", {"test_dashboards"}),
    ],
)
def test_monitoring(
    second: list[dict[str, Any]], error: str, failed: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    api, cluster = recorded_kube(), with_addons()
    everybody = [_up(host.name, "node") for host in cluster.hosts]
    others = [one for one in everybody if one["metric"]["instance"] != "w1"]
    rule = {"name": "HostSilent", "lastError": error if "function" in error else ""}
    own = "/api/v1/namespaces/monitoring/services/own-alerts:8880/proxy"
    api.objects[f"{own}/api/v1/rules"] = {"data": {"groups": [{"rules": [rule]}]}}
    api.objects[f"{own}/metrics"] = {"": f"vmalert_config_last_reload_successful {int(error != 'reload')}"}
    if error != "dashboards":
        api.objects[f"{GATHERERS[0]}/vmui/custom-dashboards"] = {"dashboardsSettings": [{}]}
    for pod, entries in zip(GATHERERS, (everybody, [*others, *second]), strict=True):
        api.objects[f"{pod}/api/v1/query"] = {"data": {"result": entries}}
        api.objects[f"{pod}/vmalert/api/v1/rules"] = {"data": {"groups": [{"rules": [rule]}]}}
    use_kube(monkeypatch, api)
    clock = iter(range(0, 10**6, 50))
    monkeypatch.setattr("time.monotonic", lambda: float(next(clock)))
    monkeypatch.setattr("time.sleep", lambda _seconds: None)
    assert failed_tests(outcomes_of(CLUSTER, ["cluster/test_monitoring.py"], {}, cluster=cluster)) == failed


@pytest.mark.parametrize(
    ("journals", "pods", "fails"),
    [(["cp1", "w1"], ["cp1", "w1"], False), (["cp1"], ["cp1", "w1"], True), (["cp1", "w1"], ["cp1"], True)],
)
def test_logs(journals: list[str], pods: list[str], fails: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    api, cluster = recorded_kube(), with_addons()
    two = tuple(host for host in cluster.hosts if host.name in ("cp1", "w1"))
    cluster = dataclasses.replace(cluster, hosts=two)
    for field, names in (("_HOSTNAME", journals), ("kubernetes.pod_node_name", pods)):
        lines = "".join(f"{json.dumps({field: name})}\n" for name in names)
        for number in range(2):
            query = f"query?query=_time:1d%20%7C%20uniq%20by%20({field})"
            path = f"/api/v1/namespaces/logs/services/logs-{number}:9428/proxy/select/logsql/{query}"
            api.objects[path] = lines  # type: ignore[assignment]
    hosts = {host.name: recorded_host(host.name, Answer("^hostname$", f"{host.name}\n")) for host in two}
    use_kube(monkeypatch, api)
    clock = iter(range(0, 10**6, 50))
    monkeypatch.setattr("time.monotonic", lambda: float(next(clock)))
    monkeypatch.setattr("time.sleep", lambda _seconds: None)
    outcomes = outcomes_of(CLUSTER, ["cluster/test_logs.py"], hosts, cluster=cluster)
    assert failed_tests(outcomes) == ({"test_logs"} if fails else set())
