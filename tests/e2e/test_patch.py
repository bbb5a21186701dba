"""`patch` with real packages: Debian's security updates of nginx and libc under probes, hooks, and a killed run."""

import base64
import json
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from http.server import ThreadingHTTPServer
from pathlib import Path
from platform import freedesktop_os_release

import pytest

from kbootstrap.guards.turns import UNFINISHED
from tests.support.dpkg_world import PackageWorld
from tests.support.e2e.applications import NAMES, AtNodes
from tests.support.e2e.apt_proxy import Proxy
from tests.support.e2e.observe import vip_holders
from tests.support.e2e.probe import Probe, probing
from tests.support.e2e.testbed import CHANGES, Testbed
from tests.support.e2e.versions import lab_release
from tests.support.e2e.waiting import wait_until

OUTDATED = ("libc6", "libc-bin", "nginx", "nginx-common", "libnginx-mod-stream")
VERSIONS = "dpkg-query --show libc6 nginx | awk 'NF == 2'"
BOOT_ID = "cat /proc/sys/kernel/random/boot_id"
PACKAGE_UNITS = "for state in active enabled; do systemctl is-$state nginx keepalived 2>/dev/null; done; true"
SOURCE = "/etc/apt/sources.list.d/e2e.list"

HOOKS = {
    "before_host": [
        {"run": 'echo "before $KBOOTSTRAP_HOST" >>hooks; touch "out-$KBOOTSTRAP_HOST"', "where": "control-machine"}
    ],
    "after_host": [
        {"run": "systemctl is-active kubelet"},
        {"run": 'echo "after $KBOOTSTRAP_HOST" >>hooks; rm "out-$KBOOTSTRAP_HOST"', "where": "control-machine"},
    ],
}
"""They take each host out of `Balanced`, as they would out of a company's load balancer."""


@dataclass(slots=True)
class Balanced(AtNodes):
    """A load balancer's requests to the application: at each node that no hook has taken out, and never retried."""

    testbed: Testbed | None = None

    def ask(self) -> None:
        assert self.testbed
        serving = (name for name in self.testbed.nodes if not (self.testbed.directory / f"out-{name}").exists())
        self.hosts = tuple(str(self.testbed.spec.hosts[name].address) for name in serving)
        AtNodes.ask(self)


@pytest.fixture
def testbed(hosts_journey: Testbed) -> Iterator[Testbed]:
    (hosts_journey.directory / "hooks").write_text("")
    hosts_journey.write({"hooks": HOOKS})
    yield hosts_journey
    hosts_journey.write({})
    hosts_journey.on_all(f"rm -f {UNFINISHED}")


def hooks(testbed: Testbed) -> list[str]:
    return (testbed.directory / "hooks").read_text().splitlines()


def download(directory: Path, *packages: str) -> list[Path]:
    subprocess.run(["apt-get", "download", "-qq", *packages], cwd=directory, check=True, capture_output=True)
    return sorted(directory.glob("*.deb"))


def install(testbed: Testbed, host: str, files: list[Path]) -> None:
    for number, file in enumerate(files):
        testbed.ssh(host, f"base64 -d >/var/tmp/e2e-{number}.deb", stdin=base64.b64encode(file.read_bytes()).decode())
    testbed.ssh(
        host,
        "dpkg --force-unsafe-io --skip-same-version --install /var/tmp/e2e-*.deb && rm /var/tmp/e2e-*.deb",
        timeout=120,
    )


def test_a_failing_or_hanging_hook_stops_the_run(testbed: Testbed) -> None:
    booted = testbed.on_all(BOOT_ID)
    testbed.write(
        {"hooks": {"before_host": [{"run": "sleep 60", "timeout_seconds": 2}]}, "upgrades": {"max_failures": 1}}
    )
    outcome = testbed.run("reboot", "--limit", "worker")
    testbed.note(outcome.text)
    outcome.expect(1, "hooks.before_host[0] failed")
    assert testbed.on_all(f"ls {UNFINISHED} 2>/dev/null | wc -l", ["w1", "w2"]) == {"w1": "1", "w2": "0"}
    testbed.run("resume", "--abandon", "--yes").expect()
    assert testbed.on_all(BOOT_ID) == booted


@pytest.mark.variant("updates")
def test_updates_of_nginx_and_libc_fail_no_request(testbed: Testbed, tmp_path: Path) -> None:
    """The hosts go back to the versions of the release's main suite. Their updates come from this machine."""
    testbed.change({"artifacts": {"packages": "control-machine"}})  # the cloud image has a mirror without updates
    outdated = [host for host in testbed.nodes if testbed.spec.release(host) is None]
    old = download(tmp_path, *(f"{name}/{freedesktop_os_release()['VERSION_CODENAME']}" for name in OUTDATED))
    for host in outdated:
        install(testbed, host, [file for file in old if host in testbed.control_planes or "nginx" not in file.name])
    before, booted = testbed.on_all(VERSIONS), testbed.on_all(BOOT_ID, outdated)
    planned = json.loads(testbed.run("patch", "--dry-run", "--json").expect(CHANGES).out)["updates"]
    for host in outdated:
        wanted = {"libc6", "nginx"} if host in testbed.control_planes else {"libc6"}
        assert wanted <= {one["name"] for one in planned[host]["packages"] if one["security"]}
    testbed.note(f"updates of cp1: {planned['cp1']}")
    api = Probe(
        str(testbed.spec.vip), 6443, testbed.ssh("cp1", "cat /etc/kubernetes/pki/ca.crt"), interval=0.1, timeout=5
    )
    application = Balanced("", NAMES["shop"], "", interval=0.1, timeout=5, testbed=testbed)
    with probing(api), probing(application):
        began = time.monotonic()
        testbed.note(
            testbed.run("patch", "--security-only", "--no-reboot", "--limit", "cp3").expect(0, "deferred").text
        )
        assert testbed.on_all(BOOT_ID, outdated) == booted
        status = json.loads(testbed.run("status", "--json").expect().out)["status"]
        assert "kube-endpoint-nginx" in status["reboot_reasons"]["cp3"][-1]
        testbed.note(testbed.run("patch").expect().text)
    for probe in (api, application):
        testbed.note(probe.summary(began))
    assert not api.failures() and not application.failures()
    order = [line.split()[1] for line in hooks(testbed)[::2]]
    assert hooks(testbed) == [f"{when} {host}" for host in order for when in ("before", "after")]
    assert sorted(order) == sorted([*(host for host in planned if planned[host]["packages"]), "cp3"])
    for host, versions in testbed.on_all(VERSIONS, outdated).items():
        assert not set(versions.splitlines()) & set(before[host].splitlines())
    assert not set(testbed.on_all(BOOT_ID).values()) & set(booted.values())
    assert {word for text in testbed.on_all(PACKAGE_UNITS).values() for word in text.split()} <= {
        "inactive",
        "disabled",
        "not-found",
    }
    testbed.run("patch").expect(0, "Nothing to change")
    assert "reboot needed" not in testbed.run("status").expect().text
    testbed.require_converged()


@contextmanager
def source_behind_proxy(testbed: Testbed, host: str, repository: Path) -> Iterator[None]:
    """Give a host a package source that only the inventory's HTTP proxy can reach."""
    address = str(testbed.spec.control_machine)
    with ThreadingHTTPServer((address, 0), partial(Proxy, directory=str(repository))) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        testbed.change({"proxy": {"http": f"http://{address}:{server.server_port}"}, "artifacts": {"packages": "host"}})
        testbed.ssh(host, f"echo 'deb [trusted=yes] http://packages.invalid e2e-security main' >{SOURCE}")
        try:
            yield
        finally:
            server.shutdown()
            testbed.ssh(
                host, f"rm -f {SOURCE} /var/lib/apt/lists/packages.invalid*; dpkg --purge e2e-slow e2e-held e2e-driver"
            )


@pytest.mark.variant("updates")
def test_a_killed_run_is_completed_without_a_needless_reboot(testbed: Testbed, tmp_path: Path) -> None:
    """The VIP's holder gets the real keepalived under a higher version, from its own source."""
    [host], world = vip_holders(testbed), PackageWorld(tmp_path / "world")
    version = testbed.ssh(host, "dpkg-query --show --showformat='${Version}' keepalived")
    [real] = download(tmp_path, "keepalived")
    repack = f"dpkg-deb -R {real} k && sed -i 's/^Version: .*/Version: {version}+1/' k/DEBIAN/control && dpkg-deb -b k"
    subprocess.run(repack, shell=True, cwd=tmp_path, check=True, capture_output=True)
    install(testbed, host, [world.package("e2e-slow"), world.package("e2e-held")])
    slow = world.package("e2e-slow", version=2, script="touch /run/e2e-slow; sleep 15")
    world.publish("e2e-security", tmp_path / "k.deb", slow, world.package("e2e-held", version=2))
    booted = testbed.ssh(host, f"apt-mark hold e2e-held >/dev/null; rm -f /run/e2e-slow; {BOOT_ID}")
    with source_behind_proxy(testbed, host, world.root / "repository"):
        testbed.note(
            testbed.run("patch", "--dry-run", "--limit", host)
            .expect(CHANGES, "e2e-slow 1 -> 2 (security)", "e2e-held")
            .text
        )
        with testbed.start("patch", "--limit", host) as process:
            try:
                wait_until(
                    lambda: bool(testbed.ssh(host, "ls /run/e2e-slow", check=False)), seconds=150, what="dpkg runs"
                )
            finally:
                process.kill()
        testbed.note(
            testbed.run("status")
            .expect(7, f"`patch --limit {host}`", "`kbootstrap resume` continues it", "held back")
            .text
        )
        testbed.note(testbed.run("patch", "--limit", host).expect().text)
        assert testbed.ssh(host, "dpkg-query --show e2e-held e2e-slow").split() == ["e2e-held", "1", "e2e-slow", "2"]
    assert hooks(testbed) == [f"before {host}", f"before {host}", f"after {host}"]
    assert testbed.ssh(host, BOOT_ID) == booted
    assert testbed.ssh(host, PACKAGE_UNITS).split() == ["inactive", "inactive", "disabled", "disabled"]
    testbed.write({})
    testbed.run("status").expect(0, "healthy")
    testbed.require_converged()


def test_upgrade_runs_the_hooks_that_a_killed_run_owes(testbed: Testbed) -> None:
    testbed.ssh("w2", f"touch {UNFINISHED}")
    testbed.run("upgrade", "--no-probes", "--no-verify").expect()
    assert hooks(testbed) == ["before w2", "after w2"]
    assert testbed.ssh("w2", f"ls {UNFINISHED}", check=False) == ""


DRIVER = "/var/lib/e2e-driver"
FRAGILE = f"""\
apiVersion: apps/v1
kind: Deployment
metadata: {{name: fragile}}
spec:
  replicas: 2
  selector: {{matchLabels: {{app: fragile}}}}
  template:
    metadata: {{labels: {{app: fragile}}}}
    spec:
      volumes: [{{name: driver, hostPath: {{path: {DRIVER}, type: File}}}}]
      containers:
        - name: pause
          image: {lab_release().image_reference("pause")}
          ports: [{{containerPort: 8099, hostPort: 8099}}]
          volumeMounts: [{{name: driver, mountPath: /driver}}]
"""
"""One pod on each worker, which starts only if its host has the file."""


@pytest.mark.variant("updates")
def test_an_update_that_breaks_an_application_reaches_no_second_host(testbed: Testbed, tmp_path: Path) -> None:
    world, workers, patch = PackageWorld(tmp_path), ["w1", "w2"], ("patch", "--limit", "worker")
    available = "kubectl rollout status deployment/fragile --timeout=180s"
    for host in workers:
        install(testbed, host, [world.package("e2e-driver", script=f"touch {DRIVER}")])
    breaks = f"[ -e {DRIVER}.fixed ] || rm {DRIVER}"
    world.publish("e2e-security", world.package("e2e-driver", version=2, script=breaks))
    testbed.ssh("cp1", f"kubectl create --filename=- && {available}", stdin=FRAGILE, timeout=190)
    repository = world.root / "repository"
    with source_behind_proxy(testbed, "w1", repository), source_behind_proxy(testbed, "w2", repository):
        testbed.change({"timeouts": {"scale": 1}})  # the gate's timeout elapses in full
        for outcome in (testbed.run(*patch), testbed.run(*patch)):
            assert (outcome.code != 0, "fragile" in outcome.text) == (True, True), outcome.text
        assert testbed.kubectl("get deployment fragile --output=jsonpath={.status.readyReplicas}") == "1"
        testbed.on_all(f"touch {DRIVER} {DRIVER}.fixed", workers)
        testbed.ssh("cp1", f"kubectl delete pods --field-selector=status.phase=Pending && {available}", timeout=190)
        testbed.run(*patch).expect()
        assert set(testbed.on_all("dpkg-query --show e2e-driver | cut -f2", workers).values()) == {"2"}
    testbed.kubectl("delete deployment fragile")
