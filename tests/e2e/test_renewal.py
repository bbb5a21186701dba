"""Certificates that last minutes are renewed by the hosts' own timers, or by a schedule, and nothing else changes."""

import base64
import io
import json
import tarfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Network

import pytest

from kbootstrap.agent.renewal.rules import RELOAD_DELAY
from kbootstrap.components.cluster.renewal import SCRIPT, SERVICE, TIMER
from kbootstrap.events import ignore
from kbootstrap.facts.installed.renewal import CREDENTIALS, TIMER_STATE
from kbootstrap.facts.kubernetes.renewal import OFFERS
from kbootstrap.facts.system.units import STAMPS, inputs_digest
from kbootstrap.lab.spec import standard
from kbootstrap.model.load import load_inventory
from kbootstrap.operations.certificates.renew import Renew
from kbootstrap.operations.runner.runner import Operator, run_operation
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import parse_certificate
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from tests.support.e2e.certificates import BROKEN, CAS, USERS, _reader, certificates
from tests.support.e2e.labs import PREFIX, TestbedFactory
from tests.support.e2e.observe import running_units
from tests.support.e2e.operations import install_kbootstrap
from tests.support.e2e.probe import probing
from tests.support.e2e.testbed import SLOWDOWN, Testbed
from tests.support.e2e.waiting import wait_until, wait_until_healthy

HOST, AWAY = "w2", "cp3"
MINUTES = 12
"""The lifetime of the short certificates. With their backdating, they are due after 40 seconds."""
UNREACHABLE = 4
WITHOUT_TIMERS = {"certificates": {"auto_renew": False}}
FAST_TIMER = f"""\
mkdir -p /run/systemd/system/{TIMER}.d
printf '[Timer]\\nOnActiveSec=1\\nOnUnitInactiveSec=10\\nRandomizedDelaySec=0\\nAccuracySec=1\\n' \\
  >/run/systemd/system/{TIMER}.d/test.conf
systemctl daemon-reload && systemctl start {TIMER}"""
"""Starts the timer, with seconds for its minutes."""
DRIFT = "/etc/kubernetes/apiserver/audit-policy.yaml"


@pytest.fixture
def testbed(keys_journey: Testbed) -> Iterator[Testbed]:
    """The cluster with certificates that last minutes, which no inventory can specify."""
    install_kbootstrap(keys_journey, HOST, keys_journey.directory / "chart")
    keys_journey.write(WITHOUT_TIMERS)
    cluster = load_inventory(keys_journey.inventory)
    short = cluster.settings.certificates.model_copy(update={"days": MINUTES / 24 / 60})
    settings = cluster.settings.model_copy(update={"certificates": short})
    run_operation(replace(cluster, settings=settings), Renew(everything=True), Operator(ignore))
    yield keys_journey
    keys_journey.write({})
    keys_journey.run("up").expect()
    keys_journey.run("certs", "schedule", "--host", HOST, "off").expect(0, "No renewal is scheduled")


def served(testbed: Testbed, host: str, port: int) -> str:
    """The expiry of the certificate that a daemon presents."""
    address = f"{testbed.spec.hosts[host].address}:{port}"
    return testbed.ssh(
        host, f"openssl s_client -connect {address} </dev/null 2>/dev/null | openssl x509 -noout -enddate"
    )


def test_a_timer_renews_only_certificates_even_with_a_host_away(testbed: Testbed) -> None:
    unit, others = f"kbootstrap-certs-{testbed.spec.name}", [host for host in testbed.spec.hosts if host != AWAY]
    testbed.run("status").expect(BROKEN, "expires in 0 days", "nothing renews those of")
    testbed.ssh("cp1", f"echo '# by hand' >>{DRIFT}")
    reader, units = _reader(testbed), running_units(testbed)
    ports = {port: served(testbed, "cp1", port) for port in (2379, 2380, 6443, 10250)}
    testbed.change({"kubelet": {"config": {"maxPods": 77}}, "kube_apiserver": {"extra_sans": ["edited.example"]}})
    testbed.ssh(HOST, f"cat >{testbed.inventory}", stdin=testbed.inventory.read_text())
    testbed.write(WITHOUT_TIMERS)

    with testbed.without_power(AWAY):
        when = testbed.ssh(HOST, "date --date='+45 seconds' +'%F %T'")
        assert unit in testbed.run("certs", "schedule", "--host", HOST, when).expect().out
        with probing(reader) as probe:
            failed = f"systemctl is-failed {unit}.service"
            took = wait_until(
                lambda: testbed.ssh(HOST, failed, check=False) == "failed", seconds=300, what="the run ends"
            )
        log = testbed.ssh(HOST, f"journalctl --no-pager --output=cat --unit={unit} --since=-6min")
        testbed.note(f"ended after {took:.0f} s\n{probe.summary(probe.requests[0].began)}\n{log[-1500:]}")
        assert f"the certificates of {AWAY} could not be checked" in log
        assert min(one["days_left"] for one in certificates(testbed, UNREACHABLE)) == 364
        assert f"Certificate renewal of {testbed.spec.name} failed" in testbed.ssh(
            HOST, "journalctl --priority=err -n 50"
        )
    testbed.run("status").expect(BROKEN, "the last scheduled renewal", f"{AWAY} could not be checked")

    after = running_units(testbed)
    restarted = {line.split("Id=")[1].split(".")[0] for host in others for line in units[host] ^ after[host]}
    assert restarted == set(USERS.split()) - {"etcd"}
    assert [port for port, before in ports.items() if served(testbed, "cp1", port) == before] == []
    assert testbed.ssh("cp1", f"tail -n 1 {DRIFT}") == "# by hand"

    testbed.ssh(HOST, f"systemctl start {unit}.service", timeout=300)
    assert min(one["days_left"] for one in certificates(testbed)) == 364
    assert json.loads(testbed.run("status", "--json").out)["status"]["renewal"]["error"] == ""
    assert testbed.plan() == {"cp1": [f"update {DRIFT}", "restart kube-apiserver.service"]}
    assert probe.failures() == []


@pytest.fixture(scope="module")
def daily(testbeds: TestbedFactory) -> Testbed:
    """A cluster with a dedicated etcd host, whose certificates last a day."""
    spec = standard(name=f"{PREFIX}renew", subnet=IPv4Network("198.18.104.0/24"), control_planes=2, workers=1, etcd=1)
    testbed = testbeds(spec, {"certificates": {"days": 1, "renew_before_days": 0}})
    testbed.run("up").expect(0, "not protected yet", "take only snapshots", "it has one member")
    return testbed


def expire_in(testbed: Testbed, seconds: int, hosts: tuple[str, ...] = ()) -> datetime:
    """Let a day pass but for these seconds: the daemons get the certificates that they would have then."""
    pairs = [[testbed.ssh("cp1", f"cat {path}.{kind}").encode() for kind in ("crt", "key")] for path in CAS]
    signers = {parse_certificate(certificate).subject: CA(certificate, key) for certificate, key in pairs}
    listed = [one for one in certificates(testbed) if one["path"].removesuffix(".crt") not in CAS]
    contents = testbed.on_all("tar -cPf - /etc/kubernetes $(ls -d /var/lib/kubelet/pki) | base64")
    end = datetime.now(UTC) + timedelta(seconds=seconds)

    def replace_on(host: str) -> None:
        script = ""
        with tarfile.open(fileobj=io.BytesIO(base64.b64decode(contents[host]))) as archive:
            files = {one.name: file.read() for one in archive if one.isfile() and (file := archive.extractfile(one))}
        for path in (one["path"] for one in listed if one["host"] == host):
            has = parse_credentials(files[path])
            old = parse_certificate(has.certificate or files[path])
            key = has.key or files[path.replace(".crt", ".key")]
            new, _ = issue_certificate(signers[old.issuer], old.spec, end - timedelta(days=1), 1, key)
            new = files[path].replace(base64.b64encode(has.certificate), base64.b64encode(new)) if has.key else new
            script += f"echo {base64.b64encode(new).decode()} | base64 -d >{path}\n"
        for phase in json.loads(testbed.ssh(host, f"cat {CREDENTIALS}")).values():
            for unit, inputs, *_ in phase["units"]:
                script += f"({inputs_digest(inputs)}) >{STAMPS / unit}\nsystemctl --no-block restart {unit}\n"
        testbed.ssh(host, "sh -eu", stdin=script)

    with ThreadPoolExecutor() as pool:
        list(pool.map(replace_on, hosts or testbed.spec.hosts))
    return end


def sleep_until(moment: datetime) -> None:
    time.sleep(max(0.0, (moment - datetime.now(UTC)).total_seconds() + 2))


def test_a_cluster_outlives_its_certificates_unattended(daily: Testbed) -> None:
    """The worker's timer is late, as after a long power cut: it runs when its certificates have expired."""
    testbed, servers = daily, ("cp1", "cp2", "etcd1")
    testbed.on_all(f"systemctl stop {TIMER}")
    end = expire_in(testbed, RELOAD_DELAY + 90 * SLOWDOWN)
    ready = "sleep 1; systemctl list-jobs --no-legend | grep -q kube- || kubectl get --raw /readyz || :"
    wait_until(lambda: set(testbed.on_all(ready, servers[:2]).values()) == {"ok"}, seconds=90, what="the API is back")
    show = f"systemctl show --property=InvocationID {USERS}"
    testbed.on_all(FAST_TIMER, servers)
    time.sleep(30)  # a controller may still lose its lease to the outage above
    started = testbed.on_all(show, servers)
    sleep_until(end)
    log = f"journalctl --no-pager --output=short --unit={SERVICE} | grep -v systemd | uniq -f5 | tail -n 25"
    testbed.note("\n".join(testbed.on_all(log, servers).values()))
    assert {one["host"] for one in certificates(testbed, BROKEN) if one["faults"]} == {"w1"}
    assert "restarted" not in "".join(testbed.on_all(f"journalctl --unit={SERVICE}", servers).values())
    testbed.ssh("w1", FAST_TIMER)
    done = f"journalctl --unit={SERVICE} | grep 'restarted flanneld' || :"
    wait_until(lambda: bool(testbed.ssh("w1", done)), seconds=120, what="the worker has restarted its daemons")
    wait_until_healthy(testbed)
    testbed.note(testbed.ssh("w1", log))
    assert testbed.on_all(show, servers) == started
    for host, port in (("etcd1", 2379), ("etcd1", 2380), ("cp1", 6443), ("cp2", 6443), ("cp1", 10250), ("w1", 10250)):
        expiry = datetime.strptime(served(testbed, host, port), "notAfter=%b %d %H:%M:%S %Y GMT").replace(tzinfo=UTC)
        assert expiry > end + timedelta(hours=20)
    refusals = f"journalctl --since=@{end.timestamp():.0f} | grep -E 'Unauthorized|provide credentials' || :"
    assert set(testbed.on_all(refusals, servers).values()) == {""}
    testbed.require_converged()
    # When client-go finds a new certificate, it closes its connections, also the one that it is opening.
    kubelet = "kubectl get --raw /api/v1/nodes/w1/proxy/healthz || :"
    wait_until(lambda: testbed.ssh("cp1", kubelet) == "ok", seconds=20, what="the apiserver reaches the kubelet")

    anonymous = f"curl -sk -o /dev/null -w '%{{http_code}}' https://{testbed.spec.hosts['cp1'].address}:6443{OFFERS}"
    assert testbed.ssh("w1", anonymous) == "403"


def test_certificates_from_a_wrong_clock_are_reported_and_replaced(daily: Testbed) -> None:
    daily.on_all(f"systemctl stop {TIMER}")
    expire_in(daily, 400 * 86400, ("cp2",))
    daily.run("status").expect(BROKEN, "is not yet valid", "certs renew")
    daily.run("certs", "renew").expect()
    assert not any(one["faults"] for one in certificates(daily))


def test_without_the_timers_it_expires_and_status_says_so_first(daily: Testbed) -> None:
    testbed = daily
    testbed.change(WITHOUT_TIMERS)
    testbed.run("up").expect()
    assert set(testbed.on_all(f"ls -d {SCRIPT} {TIMER_STATE} /etc/systemd/system/{TIMER} || :").values()) == {""}
    sleep_until(expire_in(testbed, 10))
    problems = json.loads(testbed.run("status", "--json").expect(BROKEN).out)["problems"]
    testbed.note("\n".join(f"{one['where']}: {one['what']}" for one in problems))
    assert [one["code"] for one in problems[:4]] == ["certificate-expiring"] * 4
    assert "endpoint-down" in [one["code"] for one in problems]
