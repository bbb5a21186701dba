"""MetalLB and NetworkPolicies in a dual-stack cluster: Services of type LoadBalancer over layer 2 and BGP."""

import tarfile
import urllib.request
from base64 import b64encode
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import Options, standard
from tests.support.debian_programs import unpacked
from tests.support.e2e import upstream
from tests.support.e2e.applications import deploy
from tests.support.e2e.drilling import require_passed
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.190.0/24")
PREFIX6 = "2001:2:0:17c::"
POOL = ["198.18.190.200-198.18.190.209", f"{PREFIX6}200/124"]

BIRD = """\
router id 198.18.190.101;
protocol device {}
protocol kernel { ipv4 { export all; }; }
protocol bgp { local as 64501; neighbor 198.18.190.21 as 64500; password "s3cret"; ipv4 { import all; export none; }; }
"""

SERVICE = """\
apiVersion: v1
kind: Service
metadata: {name: public}
spec:
  type: LoadBalancer
  ipFamilyPolicy: RequireDualStack
  selector: {app: web}
  ports: [{port: 80, targetPort: 8080}]
"""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    addons = {"metallb": upstream.metallb(pools={"public": {"addresses": POOL}})}
    spec = standard(name=f"{PREFIX}metal", subnet=SUBNET, options=Options(dual_stack=True), control_planes=1, bare=1)
    made = testbeds(spec, {"addons": addons})
    made.run("up").expect(0, "is ready")
    return made


def responds(url: str) -> bool:
    """Whether this machine, which is outside of the cluster, gets a response."""
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, timeout=2).status == 200
    except OSError:
        return False


def test_both_families_are_verified(testbed: Testbed) -> None:
    testbed.require_converged()
    testbed.note(testbed.run("verify").expect().out.strip().splitlines()[-1])


def test_verify_finds_a_fault_of_ipv6_alone(testbed: Testbed) -> None:
    testbed.ssh("w1", "nft 'table ip6 fault { chain forward { type filter hook forward priority 0; policy drop; }; }'")
    try:
        testbed.run("verify", "--live-only").expect(7, ", IPv6")
    finally:
        testbed.ssh("w1", "nft delete table ip6 fault")


def test_a_load_balancer_service_responds_from_outside(testbed: Testbed) -> None:
    deploy(testbed)
    testbed.ssh("cp1", "kubectl apply -f -", stdin=SERVICE)
    for address in ("198.18.190.200", f"[{PREFIX6}200]"):
        wait_until(lambda address=address: responds(f"http://{address}/health"), seconds=60, what=f"{address} responds")


def test_the_ingress_controller_serves_port_80_at_its_own_address(testbed: Testbed) -> None:
    addresses = ["198.18.190.209", f"{PREFIX6}209"]
    testbed.change({"addons": {"traefik": {"address": addresses}}})
    testbed.run("up").expect(0, "is ready")
    testbed.kubectl("expose deployment web --name=site --port=80 --target-port=8080")
    testbed.kubectl("create ingress site --rule='/*=site:80'")
    for url in (f"http://{addresses[0]}/health", f"http://[{addresses[1]}]/health"):
        wait_until(lambda url=url: responds(url), seconds=60, what=f"{url} responds")
    testbed.require_converged()
    testbed.kubectl("delete ingress/site service/site")
    testbed.write({})
    testbed.run("up").expect(0, "is ready")
    assert not responds(f"http://{addresses[0]}/health")


def test_a_router_learns_an_address_by_bgp(testbed: Testbed) -> None:
    with tarfile.open(testbed.directory / "bird.tar", "w") as archive:
        archive.add(unpacked("bird2", "libssh-gcrypt-4") / "usr", "bird")
    testbed.ssh(
        "bare1", "base64 -d | tar -xC /opt", stdin=b64encode((testbed.directory / "bird.tar").read_bytes()).decode()
    )
    bird = "--setenv=LD_LIBRARY_PATH=$(echo /opt/bird/lib/*-linux-gnu) /opt/bird/sbin/bird -f -c /bird.conf -s /bird"
    testbed.ssh("bare1", f"cat >/bird.conf; systemd-run --unit=bird {bird}", stdin=BIRD)
    (testbed.directory / "password").write_text("s3cret\n")
    (testbed.directory / "password").chmod(0o600)
    routed = {
        "pools": {"routed": {"addresses": ["198.19.190.0/28"], "protocol": "bgp", "auto_assign": False}},
        "peers": {"router": {"address": "198.18.190.101", "asn": 64501, "local_asn": 64500}},
        "secrets": {"router": {"file": "password"}},
    }
    testbed.change({"addons": {"metallb": routed}})
    testbed.run("up").expect(0, "is ready")
    testbed.kubectl("expose deployment web --name=routed --type=LoadBalancer --port=80 --target-port=8080")
    testbed.kubectl("annotate service routed metallb.io/loadBalancerIPs=198.19.190.7")
    request = "exec 3<>/dev/tcp/198.19.190.7/80; printf 'GET /health HTTP/1.0\\r\\n\\r\\n' >&3; head -n 1 <&3"
    wait_until(
        lambda: "bird" in testbed.ssh("bare1", "ip route show 198.19.190.7"), seconds=60, what="the route arrives"
    )
    assert " 200 " in testbed.ssh("bare1", request)
    testbed.require_converged()
    testbed.kubectl("delete service routed")
    testbed.write({})
    testbed.run("up").expect(0, "is ready")
    assert not testbed.kubectl("get bgppeers --all-namespaces --output=name")


def test_the_announcing_node_loses_power(testbed: Testbed) -> None:
    testbed.write(DEFAULT_TIMEOUTS)
    require_passed(testbed, "announcer-power-off")
