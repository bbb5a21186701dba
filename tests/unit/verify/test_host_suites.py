"""The host suites pass on a recorded healthy host, and each test fails on its fault."""

import json
import re
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Result
from kbootstrap.verify.catalogue import host_suites
from kbootstrap.verify.reports.report import OutcomeStatus
from kbootstrap.verify.runner.backend import LastCommand, RecordingRemote
from kbootstrap.verify.support.queries import module_commands
from tests.support.local_host import shell
from tests.support.verify.world import (
    Answer,
    RecordedHost,
    failed_tests,
    functions,
    outcomes_of,
    recorded,
    recorded_cluster,
    recorded_host,
)

HOST = "cp1"
PKI = "/etc/kubernetes/pki"
RECORDED_AT = datetime.fromisoformat(recorded("meta")["recorded"])


def recorded_output(pattern: str) -> str:
    """The recorded output of the only command that matches the pattern."""
    found = [response[1] for command, response in recorded("hosts")[HOST].items() if re.search(pattern, command)]
    assert len(found) == 1, found
    return str(found[0])


KUBELET = recorded_output("^systemctl show kubelet$")
SS = recorded_output("^ss ")
OTHER_CA = recorded_output("cat .*/etcd/ca.crt")
ETCD_SERVER = recorded_output("cat .*/etcd/server.crt")
SCHEDULER_CONF = recorded_output("grep .*/scheduler.conf")
READYZ = recorded_output("readyz.verbose")
CMDLINE = recorded_output("/cmdline")
INFO = recorded_output("crictl .*info")


def without_network() -> str:
    """The output of crictl while there is no CNI configuration."""
    info = json.loads(INFO)
    for condition in info["status"]["conditions"]:
        if condition["type"] == "NetworkReady":
            condition |= {"status": False, "message": "cni plugin not initialized"}
    return json.dumps(info)


@dataclass(frozen=True)
class Broken:
    """A fault on the host, and exactly the tests that must fail."""

    suite: str
    answer: Answer
    fails: frozenset[str]

    def __str__(self) -> str:
        return f"{self.suite}: {'; '.join(sorted(self.fails))}"


def broken(suite: str, pattern: str, *fails: str, stdout: str = "", exit_code: int = 0, stderr: str = "") -> Broken:
    return Broken(suite, Answer(pattern, stdout, exit_code, stderr), frozenset(fails))


FAULTS = [
    broken("system", "^dpkg-query .*keepalived", "test_package[keepalived]", exit_code=1),
    broken("system", "ip_forward", "test_sysctl[net.ipv4.ip_forward]", stdout="0\n"),
    broken("system", "nf_conntrack_count", "test_tracked_connections", stdout="4094\n4096\n"),
    broken(
        "system",
        "/proc/swaps",
        "test_swap",
        stdout="Filename Type Size Used Priority\n/dev/sda2 partition 1048572 0 -2\n",
    ),
    broken("system", "getent", "test_names", stdout="w1 198.18.8.99 STREAM w1\n"),
    broken("system", "getent", "test_names", stdout="w1\n"),
    broken("files", f"%a {PKI}/ca.key", f"test_secret[{PKI}/ca.key]", stdout="644\n"),
    broken("files", f"%U {PKI}/ca.key", f"test_secret[{PKI}/ca.key]", stdout="etcd\n"),
    broken("files", f"-e {PKI}/etcd/peer.key", f"test_secret[{PKI}/etcd/peer.key]", exit_code=1),
    broken("files", "%a /var/lib/etcd$", "test_folder[/var/lib/etcd]", stdout="755\n"),
    broken("files", "%U /var/lib/etcd$", "test_folder[/var/lib/etcd]", stdout="root\n"),
    broken("files", "PRIVATE KEY", "test_no_world_readable_key", stdout="/tmp/admin.conf\n"),
    broken("files", "-perm /g=w", "test_only_root_changes_configuration", stdout="/etc/kubernetes/x.yaml\n"),
    broken("binaries", "realpath .*kubelet", "test_version[kubelet]", stdout="/opt/kbootstrap/kubelet/1.35.8\n"),
    broken(
        "binaries",
        "cd /opt/kbootstrap/etcd/",
        "test_content[etcd]",
        exit_code=1,
        stdout="etcd: FAILED\n",
        stderr="sha256sum: WARNING: 1 computed checksum did NOT match\n",
    ),
    broken(
        "certificates",
        "cat .*/etcd/server.crt",
        "test_certificate[/etc/kubernetes/pki/etcd/server.crt]",
        stdout=OTHER_CA,
    ),
    broken(
        "certificates",
        "cat .*pki/apiserver.crt",
        "test_certificate[/etc/kubernetes/pki/apiserver.crt]",
        stdout=ETCD_SERVER,
    ),
    broken(
        "certificates",
        "cat .*front-proxy-client.crt",
        "test_certificate[/etc/kubernetes/pki/front-proxy-client.crt]",
        exit_code=1,
        stderr="cat: No such file or directory\n",
    ),
    broken("certificates", "grep .*admin.conf", "test_kubeconfig[/etc/kubernetes/admin.conf]", stdout=SCHEDULER_CONF),
    broken(
        "certificates", "grep .*kubelet.conf", "test_kubeconfig[/etc/kubernetes/kubelet.conf]", stdout="", exit_code=1
    ),
    broken(
        "certificates",
        "cat .*/pki/front-proxy-ca.crt",
        "test_authority[/etc/kubernetes/pki/front-proxy-ca.crt]",
        "test_certificate[/etc/kubernetes/pki/front-proxy-client.crt]",
        stdout="nonsense",
    ),
    broken("units", "is-active etcd$", "test_runs[etcd]", stdout="failed\n", exit_code=3),
    *(
        broken("units", "show kubelet$", test, stdout=KUBELET.replace(old, new))
        for test, old, new in (
            ("test_starts_at_boot[kubelet]", "State=enabled", "State=disabled"),
            ("test_starts_at_boot[kubelet]", "State=enabled", "State=enabled-runtime"),
            ("test_current", "Reload=no", "Reload=yes"),
        )
    ),
    broken("units", "readlink", "test_current", stdout="/opt/kbootstrap/etcd/3.6.0/etcd (deleted)\n"),
    broken("units", "show nginx$", "test_strangers", stdout="ActiveState=failed\n"),
    broken("sockets", "^ss ", "test_port[etcd, 2380]", "test_nothing_else", stdout=SS.replace(":2380", ":2999")),
    broken("sockets", "^ss ", "test_port[etcd, 2381]", stdout=SS.replace("127.0.0.1:2381", "*:2381")),
    broken(
        "sockets",
        "^ss ",
        "test_port[kubelet, read-only, 10255]",
        stdout=SS + 'LISTEN 0 4096 *:10255 *:* users:(("kubelet",pid=9,fd=9))\n',
    ),
    broken(
        "sockets",
        "^ss ",
        "test_nothing_else",
        stdout=SS + 'LISTEN 0 4096 0.0.0.0:4194 0.0.0.0:* users:(("kubelet",pid=9,fd=9))\n',
    ),
    broken("etcd", "endpoint health", "test_healthy", exit_code=1, stderr="context deadline exceeded"),
    broken("etcd", "curl .*:2379", "test_clients_need_a_certificate", exit_code=0),
    broken("control_plane", "readyz\\?verbose", "test_ready", exit_code=7, stderr="curl: (7) Failed to connect"),
    broken("control_plane", "readyz\\?verbose", "test_ready", stdout=READYZ.replace("[+]etcd ok", "[-]etcd failed")),
    broken("control_plane", "/api/v1/secrets", "test_anonymous", stdout="\n".join(["200"] * 4 + ["401"] * 8)),
    broken("control_plane", "/api/v1/secrets", "test_anonymous", stdout="\n".join(["401"] * 12)),
    broken("control_plane", ":10257", "test_daemon[kube-controller-manager]", stdout="500\n403\n"),
    broken("control_plane", ":10259", "test_daemon[kube-scheduler]", stdout="200\n200\n"),
    broken(
        "control_plane",
        "/cmdline",
        "test_authorizers",
        stdout=CMDLINE.replace("--authorization-mode=Node,RBAC", "--authorization-mode=AlwaysAllow"),
    ),
    broken("control_plane", "/cmdline", "test_flag[--profiling]", stdout=CMDLINE.replace("ling=false", "ling=true")),
    broken("control_plane", "test -e .*audit.log", "test_audit_log", exit_code=1),
    broken("control_plane", "stat -Lc %a .*audit.log", "test_audit_log", stdout="644\n"),
    broken("endpoint", "https://127.0.0.1:6443/readyz", "test_proxy", exit_code=7, stderr="refused"),
    broken("endpoint", "kube-endpoint show", "test_proxied", stdout="198.18.8.11\tunready\t/readyz says 500\t-\n"),
    broken("endpoint", "kube-endpoint show", "test_proxied", exit_code=127, stderr="not found"),
    broken("endpoint", "https://198.18.8.100:6443/readyz", "test_endpoint", exit_code=28, stderr="timed out"),
    broken("node", "crictl .*info", "test_runtime", exit_code=1, stderr="connection refused"),
    broken(
        "node",
        "crictl .*info",
        "test_runtime",
        stdout=without_network(),
    ),
    broken("node", "10248", "test_kubelet", stdout="000", exit_code=7),
    broken("node", "10250", "test_kubelet_refuses_strangers", stdout="200\n401\n401\n401\n"),
    broken("node", "10256", "test_kube_proxy", stdout="503"),
    broken("node", "resolv.conf", "test_name_servers", stdout="search example.com\nnameserver 127.0.0.1\n"),
    broken("node", "resolv.conf", "test_name_servers", stdout="# nothing\n"),
    broken("node", "subnet.env", "test_pod_network", stdout="FLANNEL_SUBNET=10.99.1.1/24\n"),
    broken("node", "subnet.env", "test_pod_network", stdout="", exit_code=1),
    broken("node", "10-flannel.conflist", "test_pod_network", exit_code=1),
]

NOT_BREAKABLE_HERE = {"system.test_module"}
"""Skipped in containers, where the recording was made."""


def test_a_healthy_host_passes() -> None:
    cluster = recorded_cluster()
    outcomes = outcomes_of(HOST, host_suites(cluster, cluster.host(HOST)), {HOST: recorded_host(HOST)})
    assert [outcome for outcome in outcomes if outcome.verdict is OutcomeStatus.FAILED] == []
    assert sum(outcome.verdict is OutcomeStatus.PASSED for outcome in outcomes) > 100
    untested = functions(outcomes) - NOT_BREAKABLE_HERE
    for fault in FAULTS:
        untested -= {f"{fault.suite.replace('_', '-')}.{test.partition('[')[0]}" for test in fault.fails}
    assert untested == set(), "tests that were never seen to fail"


@pytest.mark.parametrize("fault", FAULTS, ids=str)
def test_a_fault_fails_exactly_its_tests(fault: Broken) -> None:
    outcomes = outcomes_of(HOST, [f"hosts/test_{fault.suite}.py"], {HOST: recorded_host(HOST, fault.answer)})
    assert failed_tests(outcomes) == fault.fails
    for outcome in outcomes:
        if outcome.verdict is OutcomeStatus.FAILED:
            assert outcome.finding is not None
            assert "Traceback" not in outcome.finding.message
            assert "assert " not in outcome.finding.message
            assert outcome.finding.command


@pytest.mark.parametrize("own", ["127.0.1.1 STREAM cp1.example.com", "198.18.8.11 STREAM cp1", ""])
def test_names_may_have_a_domain_and_the_own_name_is_not_checked(own: str) -> None:
    """Debian's installer writes `127.0.1.1 cp1.example.com cp1`, for which getent returns the first name."""
    rows = {"cp1": own, "w1": "198.18.8.12 STREAM w1.example.com"}

    class Installed(RecordedHost):
        def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
            if "getent" not in command:
                return super().run(command, timeout=timeout)
            ask = f"getent() {{ case $2 in cp1) echo '{rows['cp1']}' ;; w1) echo '{rows['w1']}' ;; esac; }}\n{command}"
            return shell(ask)

    host = Installed(HOST, recorded("hosts")[HOST])
    assert failed_tests(outcomes_of(HOST, ["hosts/test_system.py"], {HOST: host})) == set()


def test_expiring_certificates_fail() -> None:
    late = RECORDED_AT + timedelta(days=360)
    outcomes = outcomes_of(HOST, ["hosts/test_certificates.py"], {HOST: recorded_host(HOST)}, now=late)
    assert {test.partition("[")[0] for test in failed_tests(outcomes)} == {"test_certificate", "test_kubeconfig"}
    finding = next(o.finding for o in outcomes if o.finding)
    assert finding.expected == "at least 14"
    assert finding.found == "4"


def test_certificates_that_are_not_valid_yet_fail() -> None:
    early = datetime(2020, 1, 1, tzinfo=UTC)
    outcomes = outcomes_of(HOST, ["hosts/test_certificates.py"], {HOST: recorded_host(HOST)}, now=early)
    assert {test.partition("[")[0] for test in failed_tests(outcomes)} == {"test_certificate", "test_kubeconfig"}


def test_expiring_cas_fail() -> None:
    late = RECORDED_AT + timedelta(days=3600)
    outcomes = outcomes_of(HOST, ["hosts/test_certificates.py"], {HOST: recorded_host(HOST)}, now=late)
    assert "test_authority[/etc/kubernetes/pki/ca.crt]" in failed_tests(outcomes)


def test_a_missing_module_is_detected_outside_of_containers() -> None:
    host = recorded_host(
        HOST,
        Answer("systemd-detect-virt", exit_code=1),
        Answer("/sys/module/overlay", exit_code=0),
        Answer("/sys/module/", exit_code=1),
        Answer("modules.builtin", exit_code=1),
    )
    outcomes = outcomes_of(HOST, ["hosts/test_system.py"], {HOST: host})
    assert failed_tests(outcomes) == {"test_module[br_netfilter]"}


def test_packages_of_the_rhel_family_are_found_by_what_they_provide() -> None:
    host = recorded_host(HOST, Answer("ID_LIKE", "rocky rhel"), Answer("rpm .*keepalived", exit_code=1), Answer("^rpm"))
    assert failed_tests(outcomes_of(HOST, ["hosts/test_system.py"], {HOST: host})) == {"test_package[keepalived]"}


def test_the_prefetched_commands_are_those_that_testinfra_runs() -> None:
    """Otherwise each of them is a round trip again, and only the time would show it."""
    cluster, host = recorded_cluster(), recorded_host(HOST)
    outcomes_of(HOST, host_suites(cluster, cluster.host(HOST)), {HOST: host})
    prefetched = set(module_commands(cluster, cluster.host(HOST)))
    assert prefetched - set(host.commands) == set()
    assert len(set(host.commands) - prefetched) <= 50


def test_a_prefetch_caches_only_what_succeeds() -> None:
    class Local(RecordedHost):
        def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
            self.commands.append(command)
            return shell(command)

    host, good, bad = Local(HOST, {}), "printf '%s\\n\\n' '${a} b'", "echo no >&2; exit 3"
    remote = RecordingRemote(host, LastCommand(), cache=True)
    remote.prefetch([bad, good, "true"], timeout=5)
    assert (remote.run(good).stdout, remote.run("true").stdout) == (b"${a} b\n\n", b"")
    assert (remote.run(bad).exit_code, remote.run(bad).errors) == (3, "no")
    assert host.commands[1:] == [bad]


def test_commands_run_separately_after_a_prefetch_times_out() -> None:
    class Hanging(RecordedHost):
        def run(self, command: str, *, timeout: float = COMMAND_TIMEOUT) -> Result:
            if command.startswith("for one"):
                raise CommandFailed("timed out", host=HOST)
            return super().run(command, timeout=timeout)

    remote = RecordingRemote(Hanging(HOST, recorded("hosts")[HOST]), LastCommand(), cache=True)
    remote.prefetch(["uname -s"], timeout=5)
    assert remote.run("uname -s").text == "Linux"


def test_private_keys_are_never_read() -> None:
    cluster = recorded_cluster()
    host = recorded_host(HOST)
    outcomes_of(HOST, host_suites(cluster, cluster.host(HOST)), {HOST: host})
    readers = [command for command in host.commands if command.startswith(("cat", "grep", "sed", "head"))]
    assert len(readers) > 10
    assert [command for command in readers if ".key" in command or "encryption" in command] == []
    assert not any("key-data" in command for command in readers)
