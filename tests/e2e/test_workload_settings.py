"""DNS, service account tokens and metrics, as workloads and other people's software use them."""

import base64
import json
from collections.abc import Iterator

import pytest
import yaml

from kbootstrap.components.cluster.core_addons import DNS_WORKLOADS
from tests.support.e2e import upstream
from tests.support.e2e.measured import up_under_probes
from tests.support.e2e.repairs import require_reported
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

ISSUER, OWN_ISSUER = "https://identity.example.com/demo", "https://kubernetes.default.svc.cluster.local"
SETTINGS = {
    "dns": {
        "records": {"db.example.com": "192.0.2.5"},
        "plugins": {"rewrite": "name api.example.com kubernetes.default.svc.cluster.local"},
        "replicas": 3,
        "resources": {"limits": {"memory": "256Mi"}},
    },
    "service_accounts": {"issuers": [ISSUER], "public_discovery": True},
    "kube_apiserver": {"anonymous_paths": ["/version"]},
    "kube_controller_manager": {"extra_args": {"bind-address": "0.0.0.0"}},
    "kube_scheduler": {"extra_args": {"bind-address": "0.0.0.0"}},
    "etcd": {"extra_args": {"listen-metrics-urls": "http://0.0.0.0:2381"}},
    "kube_proxy": {"config": {"metricsBindAddress": "0.0.0.0:10249"}},
}
TOKEN = "/var/run/secrets/kubernetes.io/serviceaccount"
PROMETHEUS = """\
apiVersion: v1
kind: Namespace
metadata: {name: prometheus}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: prometheus}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
  - {nonResourceURLs: [/metrics], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: prometheus}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: prometheus}
data: {prometheus.yml: CONFIG}
---
apiVersion: v1
kind: Pod
metadata: {name: prometheus, namespace: prometheus}
spec:
  nodeName: w1
  serviceAccountName: prometheus
  terminationGracePeriodSeconds: 1
  containers:
    - {name: prometheus, image: IMAGE, volumeMounts: [{name: config, mountPath: /etc/prometheus}]}
  volumes: [{name: config, configMap: {name: prometheus}}]
"""


@pytest.fixture(scope="module")
def testbed(addons_journey: Testbed) -> Iterator[Testbed]:
    addons_journey.change(SETTINGS)
    up_under_probes(addons_journey, from_pod=True)
    yield addons_journey


def resolved(testbed: Testbed, host: str, name: str) -> str:
    """The address that the cluster's DNS Service gives a host for a name."""
    servers = "echo nameserver 10.96.0.10 >/run/resolv.test; mount --bind /run/resolv.test /etc/resolv.conf"
    return testbed.ssh(host, f"unshare --mount sh -c '{servers}; getent hosts {name}.' | cut -d' ' -f1")


def new_token(testbed: Testbed) -> tuple[dict[str, str], dict[str, str]]:
    header, claims, _ = testbed.kubectl("create token default").split(".")
    return json.loads(base64.urlsafe_b64decode(f"{header}==")), json.loads(base64.urlsafe_b64decode(f"{claims}=="))


def test_own_names_resolve_on_every_node(testbed: Testbed) -> None:
    for host in testbed.nodes:
        assert [resolved(testbed, host, f"{name}.example.com") for name in ("db", "api")] == ["192.0.2.5", "10.96.0.1"]
    size = "{.status.readyReplicas} {.spec.template.spec.containers[0].resources.limits.memory}"
    assert testbed.kubectl(f"-n kube-system get deployment coredns -o jsonpath='{size}'") == "3 256Mi"


def test_anyone_can_verify_tokens_of_the_new_issuer(testbed: Testbed) -> None:
    def anonymous(path: str) -> dict:
        return json.loads(testbed.ssh("w1", f"curl --silent --insecure https://{testbed.spec.vip}:6443{path}"))

    header, claims = new_token(testbed)
    discovery, [key] = anonymous("/.well-known/openid-configuration"), anonymous("/openid/v1/jwks")["keys"]
    assert (claims["iss"], discovery["issuer"], discovery["jwks_uri"]) == (ISSUER, ISSUER, f"{ISSUER}/openid/v1/jwks")
    assert (header["alg"], header["kid"]) == ("RS256", key["kid"])
    assert ("gitVersion" in anonymous("/version"), anonymous("/api")["code"]) == (True, 401)


def scrape_configs(testbed: Testbed) -> list[dict]:
    """Jobs with the schemes, ports, tokens and TLS settings of kube-prometheus-stack. Debian's has no discovery."""

    def hosts(names: list[str], port: int) -> dict:
        return {"static_configs": [{"targets": [f"{testbed.spec.hosts[name].address}:{port}" for name in names]}]}

    dns = testbed.kubectl(
        "-n kube-system get endpointslices -l k8s-app=kube-dns -o jsonpath={..endpoints[*].addresses[0]}"
    )
    https = {"scheme": "https", "bearer_token_file": f"{TOKEN}/token", "tls_config": {"insecure_skip_verify": True}}
    verified = https | {"tls_config": {"ca_file": f"{TOKEN}/ca.crt", "server_name": "kubernetes"}}
    jobs = {
        "apiserver": verified | hosts(testbed.control_planes, 6443),
        "kubelet": https | hosts(testbed.nodes, 10250),
        "cadvisor": https | hosts(testbed.nodes, 10250) | {"metrics_path": "/metrics/cadvisor"},
        "controller-manager": https | hosts(testbed.control_planes, 10257),
        "scheduler": https | hosts(testbed.control_planes, 10259),
        "etcd": hosts(testbed.control_planes, 2381),
        "kube-proxy": hosts(testbed.nodes, 10249),
        "coredns": {"static_configs": [{"targets": [f"{address}:9153" for address in dns.split()]}]},
    }
    return [{"job_name": name, "scrape_interval": "20s", "scrape_timeout": "19s", **job} for name, job in jobs.items()]


def test_prometheus_scrapes_every_component(testbed: Testbed) -> None:
    name = "prometheus:debian"
    testbed.import_image(upstream.image(name, dict, ("prometheus",), Entrypoint=["prometheus"]), ["w1"])
    config = json.dumps(yaml.safe_dump({"scrape_configs": scrape_configs(testbed)}))
    objects = PROMETHEUS.replace("CONFIG", config).replace("IMAGE", f"{upstream.REGISTRY}/{name}")
    wanted = dict.fromkeys(("apiserver", "controller-manager", "scheduler", "etcd"), 3)
    wanted |= {"kubelet": 5, "cadvisor": 5, "kube-proxy": 5, "coredns": 8}
    found = {}

    def are_up() -> bool:
        query = "/api/v1/namespaces/prometheus/pods/prometheus:9090/proxy/api/v1/query?query=sum(up)by(job)"
        answer = json.loads(
            testbed.ssh("cp1", f"kubectl get --raw '{query}'", check=False) or '{"data": {"result": []}}'
        )
        found.update({one["metric"]["job"]: int(one["value"][1]) for one in answer["data"]["result"]})
        return found == wanted

    testbed.ssh("cp1", "kubectl apply --filename=-", stdin=objects)
    try:
        wait_until(are_up, seconds=120, what="all targets are up")
    finally:
        testbed.ssh("cp1", "kubectl delete --wait=false --filename=-", stdin=objects)
        assert found == wanted


def test_verify_accepts_the_open_ports_and_paths(testbed: Testbed) -> None:
    testbed.run("verify").expect(0, "tests passed")


def test_status_sees_dns_that_has_lost_the_api(testbed: Testbed) -> None:
    cut = "for pid in $(pgrep -f '[/]coredns -conf /etc'); do nsenter -t $pid -n ip route add blackhole 10.96.0.1; done"
    drop = "for pid in $(pgrep -f '[/]coredns -conf /etc'); do nsenter -t $pid -n ss --kill dst 10.96.0.1; done"
    testbed.on_all(f"{cut}; {drop}", testbed.nodes)
    testbed.kubectl("create service clusterip unseen --tcp=80")
    try:
        require_reported(testbed, "do not resolve a new Service", f"rollout restart {DNS_WORKLOADS}")
    finally:
        testbed.kubectl(f"-n kube-system rollout restart {DNS_WORKLOADS}")
    wait_until_healthy(testbed)
    testbed.kubectl("delete service unseen")


def test_the_issuer_is_removed_by_following_the_hints(testbed: Testbed) -> None:
    both = f"issuers: [{OWN_ISSUER}, {ISSUER}]"
    testbed.change({"service_accounts": None})
    testbed.run("up").expect(5, f"pods have tokens from {ISSUER}", both)
    testbed.change({"service_accounts": yaml.safe_load(both)})
    up_under_probes(testbed, from_pod=True)
    assert new_token(testbed)[1]["iss"] == OWN_ISSUER
    testbed.change({"service_accounts": None})
    testbed.run("up").expect(5, f"have tokens from {ISSUER}", "restart those kubelets")
    testbed.on_all("systemctl restart kubelet", testbed.nodes)
    wait_until(lambda: testbed.run("plan").code == 2, seconds=120, what="the kubelets have renewed the tokens")
    testbed.run("up").expect(0, "is ready")
