"""Debian 13 hosts with systemd-networkd, host-gw, ports below 1024 and an authorizer of the user's own."""

import json
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.endpoint.health import SCRIPT
from kbootstrap.components.host.distro import NETWORKD_FILE
from kbootstrap.lab.spec import Options, standard
from tests.support.e2e.drilling import require_passed
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS
from tests.support.e2e.waiting import wait_until, wait_until_healthy

SUBNET = IPv4Network("198.18.165.0/24")
VIP, API_PORT, REGISTRY_PORT = SUBNET[100], 443, 444
NETWORK = "/etc/systemd/network/eth0.network"
NETWORKD = f"""\
set -e
address=$(ip -4 -o address show dev eth0 | awk '{{ print $4 }}')
printf '%s\\n' [Match] Name=eth0 [Route] Destination=0.0.0.0/0 Scope=link [Network] "Address=$address" >{NETWORK}
mkdir /etc/systemd/system/systemd-networkd.service.d
printf '%s\\n' [Service] BindReadOnlyPaths=/sys >/etc/systemd/system/systemd-networkd.service.d/lab.conf
systemctl enable --quiet --now systemd-networkd
systemctl disable --quiet systemd-networkd-wait-online
"""
"""With a writable /sys, it would wait for udevd."""
DELETED_BY_A_RESTART = (
    "timeout 4 ip -4 monitor address route & sleep 0.5; systemctl restart systemd-networkd; wait"
    "; networkctl list eth0 | grep -q configured"
)
APISERVER_PID = "systemctl show --property=MainPID --value kube-apiserver"


class Authorizer(BaseHTTPRequestHandler):
    """A webhook without an opinion. It responds only while `is_working` is set."""

    is_working = threading.Event()

    def do_POST(self):
        review = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        self.is_working.wait()
        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps({**review, "status": {"allowed": False}}).encode())

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def testbed(testbeds):
    testbed = testbeds(standard(name=f"{PREFIX}var", subnet=SUBNET, workers=1, options=Options(release="trixie")))
    testbed.on_all(NETWORKD)
    with ThreadingHTTPServer((str(SUBNET[1]), 0), Authorizer) as server:
        server.socket.listen(128)
        server.handle_error = lambda *_: None  # apiservers close the connections of requests that time out
        Authorizer.is_working.set()
        threading.Thread(target=server.serve_forever).start()
        try:
            configure(testbed, server.server_port)
            testbed.run("up").expect(0, "is ready")
            yield testbed
        finally:
            Authorizer.is_working.set()
            server.shutdown()


def configure(testbed, authorizer_port):
    kubeconfig = {
        "clusters": [{"name": "own", "cluster": {"server": f"http://{SUBNET[1]}:{authorizer_port}"}}],
        "contexts": [{"name": "own", "context": {"cluster": "own"}}],
        "current-context": "own",
    }
    for name, text in {"ci": "s3cret", "own.conf": json.dumps(kubeconfig)}.items():
        (testbed.directory / name).touch(0o600)
        (testbed.directory / name).write_text(text)
    flags = {
        "authorization-mode": "Node,Webhook,RBAC",
        "authorization-webhook-config-file": "/etc/kubernetes/files/kube-apiserver/own.conf",
    }
    testbed.write(
        {
            **DEFAULT_TIMEOUTS,
            "cluster": {"endpoint": {"port": API_PORT}},
            "flannel": {"backend": "host-gw"},
            "kube_apiserver": {"files": {"own.conf": "own.conf"}, "extra_args": flags},
            "registry": {"port": REGISTRY_PORT, "users": {"ci": {"file": "./ci"}}},
        }
    )


def deleted_by_networkd(testbed, host):
    """Restart systemd-networkd, and return the addresses and routes that were deleted meanwhile."""
    return "\n".join(line for line in testbed.ssh(host, DELETED_BY_A_RESTART).splitlines() if "Deleted" in line)


def hangs(testbed, host):
    url = f"https://{testbed.spec.hosts[host].address}:{API_PORT}/livez"
    return "timed out" in testbed.ssh(host, f"curl --silent --show-error --insecure --max-time 2 {url} 2>&1 || :")


def test_the_api_and_the_registry_serve_on_low_ports(testbed):
    curl = "curl --silent --show-error --max-time 5 --cacert /etc/kubernetes/pki/ca.crt"
    assert testbed.ssh("w1", f"{curl} https://{VIP}:{API_PORT}/readyz") == "ok"
    assert testbed.ssh("w1", f"{curl} --user ci:s3cret https://{VIP}:{REGISTRY_PORT}/v2/") == "{}"
    [holder], address = vip_holders(testbed), testbed.spec.hosts["cp2"].address
    testbed.ssh(holder, f"{SCRIPT} out {address} 60 && {SCRIPT} in {address} 30")  # each reloads nginx
    testbed.require_converged()


def test_the_vip_holder_loses_power(testbed):
    require_passed(testbed, "vip-holder-power-off")


def test_a_restart_of_networkd_keeps_the_routes_to_pods(testbed):
    assert deleted_by_networkd(testbed, "w1") == ""
    testbed.ssh("w1", f"mv {NETWORKD_FILE} /root/")
    try:
        assert f"via {testbed.spec.hosts['cp1'].address}" in deleted_by_networkd(testbed, "w1")
    finally:
        testbed.ssh("w1", f"mv /root/{NETWORKD_FILE.name} {NETWORKD_FILE}")
    wait_until_healthy(testbed)


def test_a_vip_that_networkd_deletes_returns_and_keepconfiguration_keeps_it(testbed):
    [holder] = vip_holders(testbed)
    assert f"{VIP}/32" in deleted_by_networkd(testbed, holder)
    [holder] = vip_holders(testbed)
    testbed.ssh(holder, f"echo KeepConfiguration=static >>{NETWORK}")
    assert (deleted_by_networkd(testbed, holder), vip_holders(testbed)) == ("", [holder])


def test_a_hung_authorizer_gets_no_apiserver_killed(testbed):
    hosts = testbed.control_planes
    before = testbed.on_all(APISERVER_PID, hosts)
    Authorizer.is_working.clear()
    try:
        wait_until(lambda: all(hangs(testbed, host) for host in hosts), seconds=60, what="all apiservers hang")
        time.sleep(60)  # an apiserver that alone hangs is killed within 50 s
    finally:
        Authorizer.is_working.set()
    wait_until_healthy(testbed, seconds=180)
    assert testbed.on_all(APISERVER_PID, hosts) == before
