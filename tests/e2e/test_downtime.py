"""Planned downtime, with the commands that docs/how-to/maintenance.md gives for it."""

import re
import shlex
import subprocess
import tarfile
import textwrap
from pathlib import Path

import pytest

from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.deb.repositories import file_name, package_index, sources_list_line
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.facts.system.boot import BOOT_ID
from tests.support.e2e import damage, workloads
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

MANUAL = (Path(__file__).parents[2] / "docs/how-to/maintenance.md").read_text()
REPOSITORY = Path("/var/tmp/trixie")


@pytest.fixture
def testbed(repairs_journey: Testbed) -> Testbed:
    return repairs_journey


def section(heading):
    return MANUAL.partition(f"## {heading}\n")[2].partition("\n## ")[0]


def blocks(heading):
    """The shell blocks of a section."""
    return [textwrap.dedent(block).strip() for block in re.findall(r"```sh\n(.*?)```", section(heading), re.DOTALL)]


def run_here(testbed, block):
    for line in block.splitlines():
        testbed.run(*shlex.split(line, comments=True)[1:], *(["--yes"] if " drain " in line else [])).expect()


def for_the_pod(command):
    return command.replace("NAMESPACE", "default").replace("NAME", "bare")


def save_a_pod_without_a_controller(testbed, block):
    pod = workloads.item("v1", "Pod", "bare", spec=workloads.pod_spec(workloads.sandbox_image(testbed)))
    testbed.ssh("cp1", "kubectl create --filename=-", stdin=workloads.as_list([pod]))
    testbed.kubectl("wait --for=condition=Ready pod/bare")
    listing, saving = block.splitlines()
    get, _, select = listing.partition(" | ")  # lab hosts have no jq
    listed = subprocess.check_output(shlex.split(select), input=testbed.ssh("cp1", get), text=True)
    assert "default bare" in listed.splitlines()
    assert "web-" not in listed
    testbed.ssh("cp1", for_the_pod(saving))


def test_the_cluster_is_shut_down_and_started_again(testbed: Testbed) -> None:
    heading = "Shut the cluster down and start it again"
    save, check = blocks(heading)
    [recreate] = re.findall(r"`(kubectl replace .*?)`", section(heading))
    workers = [name for name in testbed.nodes if name not in testbed.control_planes]
    save_a_pod_without_a_controller(testbed, save)
    run_here(testbed, check)
    try:
        for hosts in (workers, testbed.control_planes):
            for host in hosts:
                testbed.ssh(host, "systemctl poweroff", check=False)
            wait_until(lambda hosts=hosts: not any(map(testbed.lab.is_on, hosts)), seconds=150, what="they are off")
    finally:
        for hosts in (testbed.control_planes, workers):
            for host in hosts:
                testbed.lab.power_on(host)
            testbed.lab.wait_ssh(hosts)
    wait_until_healthy(testbed, seconds=180)
    testbed.ssh("cp1", for_the_pod(recreate))
    testbed.kubectl("wait --for=condition=Ready pod/bare")
    testbed.kubectl("delete pod bare")
    damage.require_data(testbed)


def wait_for_boot(testbed, host, former):
    wait_until(lambda: testbed.ssh(host, f"cat {BOOT_ID}", check=False) not in ("", former), seconds=200, what="a boot")


def test_a_host_does_not_return_to_service_during_its_shutdown(testbed: Testbed) -> None:
    testbed.run("node", "drain", "cp2", "--yes").expect()
    booted = testbed.ssh("cp2", f"shutdown --reboot +60; cat {BOOT_ID}")
    assert "shutting down" not in testbed.run("status").text
    # The inhibitor delays the shutdown as kubelet does for a pod that is slow to stop.
    testbed.ssh("cp2", "shutdown -c; systemd-run systemd-inhibit --what=shutdown --mode=delay sleep 60")
    wait_until(lambda: "sleep 60" in testbed.ssh("cp2", "systemd-inhibit --list"), seconds=10, what="the inhibitor")
    testbed.ssh("cp2", "systemctl reboot")
    testbed.run("node", "resume", "cp2").expect(4, "it is shutting down")
    wait_for_boot(testbed, "cp2", booted)
    testbed.run("node", "resume", "cp2").expect()
    wait_until_healthy(testbed)


def give_sources_of_trixie(testbed, host, directory):
    """Lab hosts reach no mirror, so the host gets a repository with the new versions of its packages."""
    listed = testbed.ssh(host, "dpkg-query --show --showformat='${Package} ${Version}\\n'")
    installed = dict(line.split() for line in listed.splitlines())
    wanted = ["apt", "base-files", "libc6", "systemd", "python3", "nginx", "keepalived", "openssh-server", "nftables"]
    status, arch = testbed.ssh(host, "cat /var/lib/dpkg/status") + "\n", testbed.ssh(host, "dpkg --print-architecture")
    debs = fetch_packages(
        wanted, release="trixie", arch=arch, installed=installed, cache=default_cache(), status=status
    ).debs
    (directory / "Packages").write_text(package_index(debs))
    with tarfile.open(directory / "all.tar", "w", dereference=True) as archive:
        for name, path in {"Packages": directory / "Packages", **{file_name(deb): deb.path for deb in debs}}.items():
            archive.add(path, name)
    with (directory / "all.tar").open("rb") as content:
        unpack = f"mkdir {REPOSITORY} && tar -xC {REPOSITORY} && chmod -R a+rX {REPOSITORY}"
        subprocess.run(["ssh", "-F", testbed.lab.ssh_config, host, unpack], stdin=content, check=True, timeout=300)
    testbed.ssh(host, "cat >/etc/apt/sources.list", stdin=sources_list_line(REPOSITORY))


def test_a_host_moves_to_the_next_release(testbed: Testbed, tmp_path: Path) -> None:
    drain, upgrade, resume = blocks("Move hosts to the next OS release")
    if testbed.ssh("cp2", ". /etc/os-release; echo $VERSION_ID") != "12":
        pytest.skip("the lab's hosts do not run Debian 12")
    booted = testbed.ssh("cp2", f"cat {BOOT_ID}")
    run_here(testbed, drain)
    give_sources_of_trixie(testbed, "cp2", tmp_path)
    *install, reboot = upgrade.splitlines()
    testbed.ssh("cp2", " && ".join(install), timeout=900)
    testbed.ssh("cp2", f"rm -r {REPOSITORY} /etc/apt/sources.list; {reboot}", check=False)
    wait_for_boot(testbed, "cp2", booted)
    run_here(testbed, resume)
    assert testbed.ssh("cp2", ". /etc/os-release; echo $VERSION_ID") == "13"
    damage.require_data(testbed)
