"""Stand-ins for what hosting providers do to hosts: LXC, /32 addresses, a second network, vmxnet3 and cloud-init.

The tests share one cluster and run in order.
"""

import base64
import subprocess
from ipaddress import IPv4Network

import pytest

from kbootstrap.components.node.flannel import OFFLOAD_RULE
from kbootstrap.lab.spec import Options, standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.lxc import LXC, UNDO_LXC
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until

SUBNET = IPv4Network("198.18.163.0/24")
SECOND_VIP = "198.19.163.100"
PREFLIGHT_FAILED = 5

SLASH_32 = f"""\
set -e
address=$(ip -4 -o address show dev eth0 | awk '{{ print $4 }}')
ip -batch - <<END
address add ${{address%/*}}/32 dev eth0
address delete $address dev eth0
route replace {SUBNET} dev eth0
END
"""

VMXNET3 = "mount -t tmpfs tmpfs /sys/bus && mkdir -p /sys/bus/pci/drivers/vmxnet3/0000:0b:00.0/net"
UDEVD = """\
set -e
base64 -d >/srv/udev.deb; dpkg -x /srv/udev.deb /srv/udev
ln -s "$(find /srv/udev -type f -path '*/bin/udevadm')" /srv/systemd-udevd
systemd-run --quiet --service-type=notify --property=ReadOnlyPaths=/sys /srv/systemd-udevd
"""
"""Runs udevd without its package's rules and without write access to /sys, whose devices are this machine's."""
OFFLOAD = "ethtool -k flannel.1 | awk '/tx-checksum-ip-generic/ { print $2 }'"

TEMPLATE = "/etc/cloud/templates/hosts.debian.tmpl"
CLOUD_INIT = f"""\
set -e
mkdir -p /etc/cloud/templates
printf '%s\\n' '# a.) make changes to the master file in {TEMPLATE}' '127.0.0.1 localhost' >{TEMPLATE}
printf '%s\\n' '[Unit]' Before=ssh.service '[Service]' Type=oneshot 'ExecStart=cp {TEMPLATE} /etc/hosts' \\
  '[Install]' WantedBy=multi-user.target >/etc/systemd/system/rewrite-hosts.service
systemctl enable --quiet --now rewrite-hosts
"""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory, tmp_path_factory: pytest.TempPathFactory) -> Testbed:
    made = testbeds(standard(name=f"{PREFIX}prov", subnet=SUBNET, workers=1, options=Options(interfaces=2)))
    made.ssh("w1", f"{CLOUD_INIT}{VMXNET3}")
    directory = tmp_path_factory.mktemp("udev")
    subprocess.run(["apt-get", "download", "udev"], cwd=directory, check=True, capture_output=True)
    made.ssh("w1", UDEVD, stdin=base64.encodebytes(next(directory.glob("*.deb")).read_bytes()).decode())
    return made


def holders(testbed: Testbed) -> dict[str, str]:
    """The interface that has the second network's VIP, by host."""
    found = testbed.on_all(f"ip -4 -o address show to {SECOND_VIP} | awk '{{ print $2 }}'", testbed.control_planes)
    return {host: interface for host, interface in found.items() if interface}


def test_preflight_names_what_an_lxc_container_denies(testbed: Testbed) -> None:
    testbed.ssh("w1", LXC)
    testbed.change({"kube_proxy": None})
    try:
        found = testbed.run("plan").expect(
            PREFLIGHT_FAILED, "w1: cannot open /dev/kmsg", "sysctl -w vm.overcommit_memory=1", "maxPerCore: 0"
        )
    finally:
        testbed.ssh("w1", UNDO_LXC)
        testbed.write({})
    assert found.text.count("cannot open") == found.text.count("has read-only") == 1


def test_the_hint_for_slash_32_addresses_leads_to_a_cluster(testbed: Testbed) -> None:
    testbed.on_all(SLASH_32)
    testbed.run("up").expect(PREFLIGHT_FAILED, "/32 addresses", "with cluster: {endpoint: {mode: local}}")
    testbed.change({"cluster": {"endpoint": None}})
    testbed.change({"cluster": {"endpoint": {"mode": "local"}}})
    testbed.run("up").expect(0, "is ready")


def test_checksum_offload_stays_off_with_vmxnet3(testbed: Testbed) -> None:
    assert testbed.ssh("w1", OFFLOAD) == "off"
    testbed.ssh("w1", "ethtool -K flannel.1 tx-checksum-ip-generic on")
    assert testbed.plan() == {"w1": ["turn off checksum offload on flannel.1, for vmxnet3"]}
    testbed.ssh("w1", "ip link delete flannel.1")
    wait_until(lambda: testbed.ssh("w1", OFFLOAD) == "off", seconds=30, what="flannel.1 is back, without offload")
    assert testbed.ssh("cp1", f"{OFFLOAD}; [ ! -e {OFFLOAD_RULE} ]") == "on"


def test_host_names_survive_a_boot_with_cloud_init(testbed: Testbed) -> None:
    testbed.ssh("w1", "echo '127.0.0.1 until-the-next-boot' >>/etc/hosts; sync")
    with testbed.without_power("w1"):
        pass
    names = testbed.ssh("w1", "cat /etc/hosts").split()
    assert ("cp1" in names, "until-the-next-boot" in names) == (True, False)
    wait_until(lambda: testbed.plan() == {}, seconds=60, what="the plan is empty")


def test_a_vip_in_the_subnet_of_a_second_interface(testbed: Testbed) -> None:
    testbed.change({"cluster": {"endpoint": {"mode": "vip", "vip": SECOND_VIP}}, "keepalived": {"interface": "eth1"}})
    testbed.run("up").expect(0, "is ready")
    assert list(holders(testbed).values()) == ["eth1"]
    testbed.change({"keepalived": None, "network": {"hosts": [str(SUBNET), f"{SECOND_VIP}/32"]}})
    testbed.run("up").expect(0, "is ready")  # keepalived now finds the interface by its address
    assert list(holders(testbed).values()) == ["eth1"]
    testbed.require_converged()


@pytest.mark.parametrize(
    ("fault", "repair"),
    [
        ("systemctl stop kube-endpoint-keepalived", "systemctl start kube-endpoint-keepalived"),
        ("ip link set eth1 down", "ip link set eth1 up"),
    ],
)
def test_that_vip_fails_over(testbed: Testbed, fault: str, repair: str) -> None:
    [first] = holders(testbed)
    testbed.ssh(first, fault)
    try:
        request = f"curl -sf -m 1 --cacert /etc/kubernetes/pki/ca.crt https://{SECOND_VIP}:6443/readyz"
        took = wait_until(lambda: testbed.ssh("w1", request, check=False) == "ok", seconds=20, what="the VIP responds")
        [(second, interface)] = holders(testbed).items()
    finally:
        testbed.ssh(first, repair)
    assert (second != first, interface) == (True, "eth1")
    testbed.note(f"the API responded again after {took:.1f} s")


def test_reset_restores_the_template_and_removes_the_rule(testbed: Testbed) -> None:
    testbed.run("reset", "--yes").expect(0)
    assert "kbootstrap" not in testbed.ssh("w1", f"cat {TEMPLATE} /etc/hosts; ls {OFFLOAD_RULE.parent}")
    assert holders(testbed) == {}
