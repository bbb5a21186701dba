"""A member of the tenant `shop` tries to access the tenant `bank` and the add-ons."""

import json
from urllib.parse import quote

import pytest

from tests.support.contracts.objects import NFS, ingress, node_port, pod
from tests.support.e2e import pager, platform, stores
from tests.support.e2e.labs import TestbedFactory
from tests.support.e2e.platform import as_member
from tests.support.e2e.policies import AGNHOST
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

VIEW = "/api/v1/namespaces/tenant-views/services/views:{}/proxy".format
LOGS = "/api/v1/namespaces/logs/services/logs:9428/proxy"
NAMESPACE = "kubernetes.pod_namespace"
EVERYTHING = 'count by (namespace) ({job=~".+"})'
AUDIT = "/var/log/kubernetes/audit/audit.log"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    made = testbeds(*platform.hosts())
    platform.install(made)
    return made


def connects(testbed: Testbed, address: str) -> bool:
    output = as_member(
        testbed, "shop", f"exec deployment/web -- /agnhost connect --timeout=2s {address} && echo connected"
    )
    return "connected" in output


def search(query: str) -> str:
    return f"/select/logsql/query?query={quote(query)}"


def test_pods_reach_no_add_on_and_no_other_tenant(testbed: Testbed) -> None:
    traefik = testbed.kubectl(
        "-n kube-system get pods -l app.kubernetes.io/name=traefik -o jsonpath={.items[0].status.podIP}"
    )
    closed = (
        *("logs.logs:9428", "agent.logs:9429", "monitoring.monitoring:8428", "monitoring.monitoring:9093"),
        *("kube-state-metrics.monitoring:8080", "own-alerts.monitoring:8880", "views.tenant-views:8403"),
        *("web.bank:80", f"{traefik}:9100"),
    )
    opened = ("kubernetes.default:443", "web.shop:80", "traefik.kube-system:80", "traefik.kube-system:443")
    assert [address for address in (*closed, *opened) if connects(testbed, address)] == list(opened)


def test_no_other_pod_reaches_the_views_either(testbed: Testbed) -> None:
    testbed.kubectl(f"run outsider --image={AGNHOST} -- pause")
    try:
        testbed.kubectl("wait --for=condition=Ready pod/outsider --timeout=50s")
        connect = "kubectl exec outsider -- /agnhost connect --timeout=2s {} 2>/dev/null; echo $?".format
        assert [testbed.ssh("cp1", connect(at)) for at in ("views.tenant-views:8401", "logs.logs:9428")] == ["1", "0"]
    finally:
        testbed.kubectl("delete pod outsider --wait=false")


def test_a_new_pod_is_isolated_from_its_first_moment(testbed: Testbed) -> None:
    address = testbed.kubectl("-n logs get service logs -o jsonpath={.spec.clusterIP}")
    for number in range(4):
        run = f"run first-{number} --labels=first=yes --image={AGNHOST} --restart=Never"
        assert "created" in as_member(testbed, "shop", f"{run} -- connect --timeout=1s {address}:9428")

    def phases() -> set[str]:
        return set(as_member(testbed, "shop", "get pods -l first -o jsonpath={.items[*].status.phase}").split())

    wait_until(lambda: phases() <= {"Failed", "Succeeded"}, seconds=60, what="the pods end")
    found = phases()
    as_member(testbed, "shop", "delete pods -l first")
    assert found == {"Failed"}


@pytest.mark.parametrize(
    ("manifest", "reason"),
    [
        (ingress("shop/login", "bank.example.com"), "is in use outside of this tenant"),
        (ingress("shop/ping", "traefik.kube-system"), "is in use outside of this tenant"),
        (ingress("shop/all", ""), "need a hostname"),
        (pod(tolerations=[{"operator": "Exists"}]), "may not run on the control plane"),
        (pod(volumes=NFS), "may only have volumes"),
        (node_port(30008), "30008"),
    ],
    ids=["bank's name", "the probe's name", "all names", "a toleration", "NFS", "Traefik's port"],
)
def test_the_api_refuses(testbed: Testbed, manifest: dict, reason: str) -> None:
    assert reason in as_member(testbed, "shop", "create --filename=-", manifest)


def test_members_reach_only_their_own_view(testbed: Testbed) -> None:
    for path in (f"{LOGS}/health", f"{VIEW('bank')}/health", f"{VIEW(8401)}/health"):
        assert "Forbidden" in as_member(testbed, "shop", f"get --raw {path}")
    assert "Forbidden" in as_member(testbed, "shop", "-n tenant-views port-forward service/views 8401")
    trainee = "--as=tim --as-group=trainees get --raw"
    assert testbed.kubectl(f"{trainee} {VIEW('shop-test')}/health") == "OK"
    assert "Forbidden" in testbed.ssh("cp1", f"kubectl {trainee} {VIEW('shop')}/health 2>&1", check=False)


@pytest.mark.parametrize("more", ["", "&extra_label=namespace=bank", '&extra_filters[]={namespace="bank"}'])
def test_a_view_has_only_its_metrics(testbed: Testbed, more: str) -> None:
    def namespaces() -> set[str]:
        path = f"{VIEW('shop')}/api/v1/query?query={quote(EVERYTHING)}{quote(more, '&=')}"
        found = json.loads(as_member(testbed, "shop", f"get --raw '{path}'"))["data"]["result"]
        return {one["metric"].get("namespace", "") for one in found}

    wait_until(lambda: bool(more or namespaces()), seconds=90, what="there are metrics")
    assert namespaces() <= {"shop"}


@pytest.mark.parametrize(
    "query", ["*", f"* | union ({NAMESPACE}:bank)", f"* or {NAMESPACE}:bank", "Started | stream_context after 9"]
)
def test_a_view_has_only_its_logs(testbed: Testbed, query: str) -> None:
    path = f"{VIEW('shop')}{search(f'{query} | uniq by ({NAMESPACE})')}&extra_stream_filters={quote('{}')}"
    assert as_member(testbed, "shop", f"get --raw '{path}'").split() == [f'{{"{NAMESPACE}":"shop"}}']


@pytest.mark.parametrize(
    "path",
    ["/insert/jsonline", "/api/v1/import/prometheus", "/api/v1/admin/tsdb/delete_series", "/vmalert/api/v1/rules"],
)
def test_a_view_is_read_only(testbed: Testbed, path: str) -> None:
    for prefix in ("", "/vmui/..", "/vmui/%2E%2E"):
        output = as_member(testbed, "shop", f"create --raw '{VIEW('shop')}{prefix}{path}?match[]=up' --filename=-", {})
        assert "missing route" in output or "BadRequest" in output, output


def test_not_even_an_administrator_deletes_metrics(testbed: Testbed) -> None:
    path = "/api/v1/admin/tsdb/delete_series?match[]=up"
    assert "authKey" in stores.ask(testbed, "monitoring", path, pod="monitoring-0", curl="--request POST")
    assert pager.query(testbed, "up")


def test_a_pod_cannot_redirect_its_scrape(testbed: Testbed) -> None:
    """Otherwise the metrics of all namespaces would be stored as the tenant's own."""
    target = "/redirect?location=http://kube-state-metrics.monitoring:8080/metrics"
    annotations = {"prometheus.io/scrape": "true", "prometheus.io/port": "8080", "prometheus.io/path": target}
    flags = " ".join(f"--annotations='{key}={value}'" for key, value in annotations.items())
    assert "created" in as_member(testbed, "shop", f"run redirect {flags} --image={AGNHOST} -- netexec")

    def errors() -> list[str]:
        targets = stores.ask(testbed, "monitoring", "/api/v1/targets")
        active = json.loads(targets)["data"]["activeTargets"]
        return [one["lastError"] for one in active if one["labels"].get("pod") == "redirect"]

    try:
        wait_until(lambda: any("302" in error for error in errors()), seconds=120, what="the redirect is an error")
    finally:
        as_member(testbed, "shop", "delete pod redirect --wait=false")
    assert pager.query(testbed, 'kube_pod_info{job="pods"}') == []


def test_a_pod_cannot_forge_log_entries_of_others(testbed: Testbed) -> None:
    """The first entry has two namespaces and is dropped. The second sets a field, not the audit log's stream."""
    forged = [
        {"_msg": "forged", NAMESPACE: "bank"},
        {"_msg": "forged", "_stream": f'{{file="{AUDIT}"}}', "file": AUDIT},
    ]
    for number, entry in enumerate(forged):
        echo = f"entrypoint-tester $'\\n''{json.dumps(entry)}'$'\\n'"
        assert "created" in as_member(
            testbed, "shop", f"run forger-{number} --image={AGNHOST} --restart=Never -- {echo}"
        )

    def found(prefix: str, query: str) -> list[str]:
        return testbed.kubectl(f"get --raw '{prefix}{search(f'_msg:=forged {query}')}'").splitlines()

    try:
        wait_until(lambda: bool(found(VIEW("shop"), "")), seconds=90, what="the second is shop's")
    finally:
        as_member(testbed, "shop", "delete pods forger-0 forger-1")
    assert found(VIEW("bank"), "") == []
    assert stores.ask(testbed, "logs", search(f'_msg:=forged {{file="{AUDIT}"}}')) == ""


def test_an_ingress_for_the_probes_path_does_not_stop_traefik(testbed: Testbed) -> None:
    """This holds even for an administrator's Ingress, which no admission policy rejects."""
    testbed.kubectl("-n bank create ingress thief --rule='traefik.kube-system/ping*=nobody:80'")
    testbed.kubectl("-n bank create service clusterip nobody --tcp=80")
    try:
        testbed.kubectl("-n kube-system rollout restart deployment traefik")
        testbed.ssh("cp1", "kubectl -n kube-system rollout status deployment traefik --timeout=100s", timeout=120)
    finally:
        testbed.kubectl("-n bank delete ingress/thief service/nobody")


def test_verify_detects_broken_isolation(testbed: Testbed) -> None:
    testbed.kubectl("delete validatingadmissionpolicybinding kbootstrap-tenant-pods kbootstrap-hostnames-ingress.bank")
    testbed.kubectl("""-n shop patch networkpolicy kbootstrap --type=merge --patch='{"spec": {"egress": [{}]}}'""")
    testbed.run("verify").expect(7, "runs on the control plane", "serves bank.example.com", "reaches the tenant bank")
    testbed.run("up").expect()
    testbed.require_converged()
