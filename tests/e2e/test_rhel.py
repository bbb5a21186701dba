"""A stand-in for Rocky Linux, with firewalld and NetworkManager, as the control plane of a Debian worker."""

from ipaddress import IPv4Network

import pytest

from kbootstrap.components.host.distro import NETWORK_MANAGER_FILE
from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import installed_state, vip_holders
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

ROCKY = "cp1"
PACKAGES = "rpm --query --all | sort"
SELINUX = "getenforce; cat /etc/selinux/config"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
SERVICES = "systemctl is-active firewalld NetworkManager"


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Testbed:
    subnet = IPv4Network("198.18.172.0/24")
    spec = standard(name=f"{PREFIX}rhel", subnet=subnet, control_planes=1, workers=1, like=[f"{ROCKY}=rhel"])
    with_sudo = spec.hosts[ROCKY].model_copy(update={"login": "admin"})
    settings = {"host": {"firewall": "manage", "selinux": "permissive"}}
    made = testbeds(spec.model_copy(update={"hosts": spec.hosts | {ROCKY: with_sudo}}), settings)
    made.ssh(ROCKY, "systemctl start firewalld; nm-online --wait-for-startup --quiet")
    return made


@pytest.fixture(scope="module")
def before(testbed: Testbed) -> str:
    return testbed.ssh(ROCKY, f"{PACKAGES}; {SELINUX}")


def devices(testbed: Testbed) -> dict[str, str]:
    """NetworkManager's state of each interface."""
    lines = testbed.ssh(ROCKY, "nmcli --terse --fields DEVICE,STATE device").splitlines()
    return dict(line.split(":") for line in lines if not line.startswith("lo:"))


def test_the_host_is_not_debian(testbed: Testbed, before: str) -> None:
    assert testbed.ssh(ROCKY, "command -v apt-get dpkg dpkg-query perl; getent group www-data nogroup; true") == ""
    assert testbed.ssh(ROCKY, SERVICES).split() == ["active", "active"]
    assert devices(testbed) == {"eth0": "connected"}


def test_selinux_and_packages_from_the_control_machine_are_refused(testbed: Testbed) -> None:
    testbed.write({"host": {"selinux": None}})
    report = testbed.run("preflight").expect(5, "experimental", "SELinux is enforcing")
    testbed.note(report.text)
    assert "cannot reach" not in report.text
    testbed.write({"artifacts": {"packages": "control-machine"}})
    testbed.note(testbed.run("up").expect(5, "only to Debian and Ubuntu", "nginx-mod-stream").text)


def test_up_and_an_empty_up(testbed: Testbed) -> None:
    testbed.write({})
    testbed.run("up").expect()
    testbed.run("up").expect(0, "Nothing to change")
    assert testbed.ssh(ROCKY, SELINUX).split()[:2] == ["Permissive", "SELINUX=permissive"]


def test_network_manager_leaves_the_cluster_alone(testbed: Testbed) -> None:
    states = devices(testbed)
    assert states.pop("eth0") == "connected"
    assert {"cni0", "flannel.1"} < set(states) and set(states.values()) == {"unmanaged"}, states
    testbed.ssh(ROCKY, "systemctl restart NetworkManager; nm-online --wait-for-startup --quiet; firewall-cmd --reload")
    testbed.note(testbed.run("verify").expect(0, "tests passed").text)


def test_the_vip_returns_after_its_connection_is_activated_again(testbed: Testbed) -> None:
    testbed.ssh(ROCKY, "nmcli connection up eth0")
    wait_until(lambda: vip_holders(testbed) == [ROCKY], seconds=30, what="keepalived puts the VIP back")
    wait_until_healthy(testbed, seconds=60)


def test_reboot(testbed: Testbed) -> None:
    booted = testbed.ssh(ROCKY, BOOT_ID)
    testbed.note(testbed.run("reboot", "--limit", ROCKY).expect().text)
    assert testbed.ssh(ROCKY, BOOT_ID) != booted
    assert testbed.ssh(ROCKY, SERVICES).split() == ["active", "active"]
    wait_until_healthy(testbed, seconds=60)
    assert testbed.plan() == {}
    testbed.run("patch", "--limit", ROCKY).expect(0, "Nothing to change")


def test_reset(testbed: Testbed, before: str) -> None:
    testbed.run("reset", "--yes", "--packages").expect()
    assert installed_state(testbed) == dict.fromkeys(testbed.nodes, "")
    assert testbed.ssh(ROCKY, f"{PACKAGES}; {SELINUX}") == before
    testbed.ssh(ROCKY, f"[ ! -e {NETWORK_MANAGER_FILE} ] && {SERVICES}")
