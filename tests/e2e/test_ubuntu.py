"""A cluster's life on stand-ins for Ubuntu 26.04, as a user whose sudo needs a password."""

import json
from collections.abc import Iterator
from ipaddress import IPv4Network

import pytest

from kbootstrap.lab.spec import Options, standard
from tests.support.e2e.drilling import require_passed
from tests.support.e2e.journey import IDENTITY, KEY
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import installed_state
from tests.support.e2e.testbed import DEFAULT_TIMEOUTS, Testbed
from tests.support.e2e.versions import NEWER
from tests.support.e2e.waiting import wait_until, wait_until_healthy

SETTINGS = {
    **DEFAULT_TIMEOUTS,
    "ssh": {"sudo_password": {"env": "DEPLOY_SUDO"}},
    "backup": {"recipients": [str(KEY.to_public())], "continuous": True},
}
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
EARLY_SSHD = """\
cd /etc/systemd/system && rm ssh.service.d/lab.conf && mkdir systemd-user-sessions.service.d
printf '%s\\n' [Service] 'ExecStartPre=sleep 5' >systemd-user-sessions.service.d/slow.conf
"""
"""As on a real host, sshd then listens while pam_nologin still refuses users."""


@pytest.fixture(scope="module")
def testbed(testbeds: TestbedFactory) -> Iterator[Testbed]:
    options, subnet = Options(like="ubuntu", login="deploy"), IPv4Network("198.18.179.0/24")
    spec = standard(name=f"{PREFIX}ubuntu", subnet=subnet, options=options, workers=1)
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("DEPLOY_SUDO", "deploy")
        made = testbeds(spec, SETTINGS)
        (made.directory / IDENTITY).write_text(f"{KEY}\n")
        yield made


def test_the_hosts_have_ubuntus_programs(testbed: Testbed) -> None:
    sudo, env = testbed.ssh("cp1", "sudo --version 2>&1; env --version").splitlines()[:2]
    assert (sudo.split()[0], "uutils" in env) == ("sudo-rs", True)
    tar = "systemd-run --quiet --wait --property=RestrictSUIDSGID={} tar -cf /dev/null etc/hostname; echo $?"
    assert [testbed.ssh("cp1", tar.format(value)) == "0" for value in ("no", "yes")] == [True, False]


def test_up_and_verify(testbed: Testbed) -> None:
    testbed.run("up").expect(0, "is ready")
    testbed.run("up").expect(0, "Nothing to change")
    testbed.run("verify").expect(0, "tests passed")


def test_the_units_back_up_a_snapshot_and_a_later_change_which_is_restored(testbed: Testbed) -> None:
    before = len(json.loads(testbed.run("backup", "list", "--json").expect().out)["backups"])
    testbed.ssh("cp2", "systemctl start etcd-backup")
    assert len(json.loads(testbed.run("backup", "list", "--json").expect().out)["backups"]) == before + 1
    revision = testbed.kubectl("create configmap orders --output=jsonpath={.metadata.resourceVersion}")
    testbed.kubectl("delete configmap orders")
    moment = (f"--to=rev:{revision}", f"--identity={IDENTITY}")
    wait_until(lambda: testbed.run("backup", "diff", *moment).code == 2, seconds=90, what="the change is recorded")
    testbed.run("restore", *moment, "--yes").expect()
    assert testbed.kubectl("get configmap orders --output=name") == "configmap/orders"


def test_reboot(testbed: Testbed) -> None:
    booted = testbed.ssh("w1", f"{EARLY_SSHD}{BOOT_ID}")
    testbed.note(testbed.run("reboot", "--limit", "w1").expect().timing)
    assert testbed.ssh("w1", BOOT_ID) != booted
    assert "penalty" not in testbed.ssh("w1", "journalctl --boot --unit=ssh --grep='drop connection' || :")


def test_upgrade(testbed: Testbed) -> None:
    testbed.note(testbed.run("upgrade", "--to", NEWER).expect().timing)
    wait_until_healthy(testbed)
    testbed.require_converged()


@pytest.mark.parametrize("drill", ["keepalived-stop", "nginx-stop", "vip-holder-power-off", "vip-handover"])
def test_the_vip_moves(testbed: Testbed, drill: str) -> None:
    require_passed(testbed, drill)


def test_reset(testbed: Testbed) -> None:
    testbed.run("reset", "--yes", "--packages").expect()
    assert installed_state(testbed) == dict.fromkeys(testbed.nodes, "")
