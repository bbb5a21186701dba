"""Inventory changes on a running cluster are applied without downtime, or refused before anything changes."""

import json
from concurrent.futures import ThreadPoolExecutor
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import pytest

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.cli.arguments.options import load
from kbootstrap.hosts.connect import connect_hosts
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.cluster.probing import ProbeSettings, probe_cluster
from kbootstrap.probes.reports.report import Report
from tests.support.e2e.observe import running_units
from tests.support.e2e.testbed import Outcome, Testbed

PODS = """\
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: {name}}}}}
spec:
  terminationGracePeriodSeconds: 1
  nodeName: {node}
  containers:
    - {{name: web, image: "{image}", imagePullPolicy: IfNotPresent, args: [netexec, --http-port=80, --udp-port=-1]}}
"""

PROBE_SCRIPT = """\
touch /run/probing
probe() {{
  count=0
  while [ -e /run/probing ]; do
    count=$((count + 1))
    output=$("$@" 2>&1) || output="$output (exit $?)"
    case $output in *responses*|ok) ;; *) echo "$(date +%T) failed: $* $output" ;; esac
    sleep 0.2
  done
  echo "$count times $*"
}}
for network in /run/netns/cni-*; do
  ! nsenter --net=$network ip -4 -oneline address | grep -q 'inet {pod}/' || break
done
dial='http://{pod}/dial?protocol=http&request=hostname&tries=1&port=80&host'
probe curl --silent --max-time 3 "$dial={service}" &
probe curl --silent --max-time 8 "$dial=web.default.svc.cluster.local" &  # a resolver retries after 5 s
probe nsenter --net=$network curl --silent --show-error --max-time 3 --cacert /etc/kubernetes/pki/ca.crt \
  https://{api}/livez &
wait
"""
"""A script for a pod's host: request a Service by address and by name, and the API, while /run/probing exists."""

ASK = "curl --silent --fail --cacert /etc/kubernetes/pki/ca.crt --header @-"
ACCOUNT = "api/v1/namespaces/default/serviceaccounts/default"


@pytest.fixture
def old(shared: Testbed, monkeypatch: pytest.MonkeyPatch) -> Cluster:
    """The shared cluster before the change. Its inventory reads passwords from environment variables."""
    for name, value in shared.environment.items():
        monkeypatch.setenv(name, value)
    return load(shared.inventory)


def test_immutable_settings_are_refused_before_anything_changes(shared: Testbed) -> None:
    before = running_units(shared)
    shared.write({"network": {"pods": "10.200.0.0/16", "services": "10.97.0.0/16", "cni": "none"}})
    for command in ("plan", "up"):
        outcome = shared.run(command).expect(
            5, "network.pods", "network.services", "network.cni", "nothing was changed"
        )
        assert "10.244.0.0/16" in outcome.text
    shared.write({})
    assert running_units(shared) == before
    shared.require_converged()


def test_vip_domain_service_cidr_and_flag_change_without_downtime(shared: Testbed, old: Cluster) -> None:
    """Change all at once, then remove the former CIDR when no Service has an address in it."""
    vip, was, now = old.settings.endpoint.vip, old.settings.network.services, "10.97.0.0/16"
    assert vip is not None
    first, worker = shared.control_planes[0], "w1"
    image = load_catalogue().release(old.kubernetes).image_reference("agnhost")

    def run_pod(name: str) -> str:
        """Start a pod and return its address."""
        shared.ssh(first, "kubectl apply --filename=-", stdin=PODS.format(name=name, node=worker, image=image))
        shared.kubectl(f"wait --for=condition=Ready pod/{name} --timeout=60s")
        return shared.kubectl(f"get pod {name} --output=jsonpath={{.status.podIP}}")

    def address(service: str) -> str:
        return shared.kubectl(f"get service {service} --output=jsonpath={{.spec.clusterIP}}")

    shared.kubectl("create clusterrolebinding reader --clusterrole=view --serviceaccount=default:default")
    token = shared.kubectl("create token default --duration=1h")
    with (
        connect_hosts(old) as connections,
        probe_cluster(old, connections, lambda _: None, ProbeSettings(rate=10, entry="endpoint")) as recording,
        ThreadPoolExecutor() as pool,
    ):
        run_pod("web")
        shared.kubectl("expose pod web --port=80")
        script = PROBE_SCRIPT.format(pod=run_pod("older"), service=address("web"), api=old.service_addresses[0])
        probing = pool.submit(shared.ssh, worker, script, timeout=900)
        try:
            shared.write(
                {"cluster": {"endpoint": {"vip": str(vip + 1)}}, "network": {"domain": "new.example", "services": now}}
            )
            shared.run("up").expect(
                5, f"former_vips: [{vip}]", "former_domains: [cluster.local]", f"former_services: [{was}]"
            )
            shared.change(
                {
                    "cluster": {"endpoint": {"former_vips": [str(vip)]}},
                    "network": {"former_domains": ["cluster.local"], "former_services": [str(was)]},
                    "kube_apiserver": {"extra_args": {"max-requests-inflight": "401"}},
                }
            )
            done = shared.run("up", "--json").expect()
            assert shared.plan() == {}
        finally:
            shared.ssh(worker, "rm -f /run/probing")
        probe_log = probing.result()
    require_one_after_another(done, shared.control_planes)
    seen = Report.of("everything at once", [], recording.observation()).summary
    shared.note(f"{probe_log} {json.dumps([str(problem) for problem in seen.problems])}")
    assert "failed" not in probe_log
    assert seen.unnoticed, seen.problems
    for one in (vip, vip + 1):
        held = shared.on_all(f"ip -4 -oneline address show to {one}/32", shared.control_planes)
        assert len([host for host, shown in held.items() if shown]) == 1, held
    for host in old.control_planes:
        output = shared.ssh(
            host.name, f"{ASK} https://{host.address}:6443/{ACCOUNT}", stdin=f"Authorization: Bearer {token}"
        )
        assert json.loads(output)["kind"] == "ServiceAccount"

    newer = run_pod("newer")
    for name in ("web.default.svc.cluster.local", "web.default.svc.new.example", address("web")):
        output = shared.ssh(
            worker, f"curl --silent 'http://{newer}/dial?protocol=http&request=hostname&port=80&host={name}'"
        )
        assert "responses" in output
    shared.change({"network": {"former_services": []}})
    shared.run("up").expect(5, f"{was} has Services: default/web")
    shared.kubectl("delete service web")
    shared.kubectl("expose pod web --port=80")
    assert IPv4Address(address("web")) in IPv4Network(now)
    shared.run("up").expect(0, "is ready")
    shared.require_converged()
    assert address("kubernetes") == "10.97.0.1"
    assert str(was[1]) not in shared.kubectl("get services --all-namespaces")
    shared.kubectl("delete service/web pod/web pod/older pod/newer")


def require_one_after_another(done: Outcome, hosts: list[str]) -> None:
    """Each apiserver is changed only after the previous one is ready."""
    events = [json.loads(line) for line in done.out.splitlines()]
    phase = [(event["event"], event["host"]) for event in events if event.get("phase") == "apiservers"]
    assert [entry for entry in phase if entry[0] != "ChangeMade"] == [
        (what, host) for host in hosts for what in ("PhaseStarted", "PhaseFinished")
    ]


def test_endpoint_mode_and_flannel_backend_change_without_downtime(shared: Testbed, old: Cluster) -> None:
    """From the VIP to a proxy on every node, to an external load balancer (simulated by a host), and back."""
    vip, *former = map(str, old.api_vips)
    modes: tuple[dict[str, Any], ...] = (
        {"mode": "local", "vip": None, "former_vips": [vip, *former]},
        {"mode": "external", "address": str(old.control_planes[0].address)},
        {"mode": "vip", "vip": vip, "address": None, "former_vips": former},
    )
    with (
        connect_hosts(old) as connections,
        probe_cluster(old, connections, lambda _: None, ProbeSettings(rate=10, entry="endpoint")) as recording,
    ):
        for endpoint, backend in zip(modes, ("host-gw", "host-gw", "vxlan"), strict=True):
            shared.change({"cluster": {"endpoint": endpoint}, "flannel": {"backend": backend}})
            shared.run("up").expect(0, "is ready")
            shared.run("status").expect()
            shared.require_converged()
    seen = Report.of("another mode and backend", [], recording.observation()).summary
    assert seen.unnoticed, seen.problems
