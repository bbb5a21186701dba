"""Scheduled renewal: a timer renews certificates that last minutes, and changes nothing else."""

import json
from collections.abc import Iterator
from dataclasses import replace

import pytest

from kbootstrap.events import ignore
from kbootstrap.model.load import load_inventory
from kbootstrap.workflows.certificates.renew import Renew
from kbootstrap.workflows.runner import Operator, run_operation
from tests.e2e.bed import Bed
from tests.e2e.conftest import wait_until
from tests.e2e.observe import running_units
from tests.e2e.operations import install_kbootstrap
from tests.e2e.probe import probing
from tests.e2e.test_certs import BROKEN, USERS, _reader, certificates

HOST, AWAY = "w2", "cp3"
MINUTES = 12
"""The lifetime of the short certificates. With their backdating, they are due after 40 seconds."""
UNREACHABLE = 4
DRIFT = "/etc/kubernetes/apiserver/audit-policy.yaml"


@pytest.fixture
def bed(keys_journey: Bed) -> Iterator[Bed]:
    """The cluster with certificates that last minutes, which no inventory can specify."""
    install_kbootstrap(keys_journey, HOST)
    cluster = load_inventory(keys_journey.inventory)
    short = cluster.settings.certificates.model_copy(update={"days": MINUTES / 24 / 60})
    settings = cluster.settings.model_copy(update={"certificates": short})
    run_operation(replace(cluster, settings=settings), Renew(everything=True), Operator(ignore))
    yield keys_journey
    keys_journey.write({})
    keys_journey.run("certs", "schedule", "--host", HOST, "--off").expect(0, "No renewal is scheduled")


def served(bed: Bed, host: str, port: int) -> str:
    """The expiry of the certificate that a daemon presents."""
    address = f"{bed.spec.hosts[host].address}:{port}"
    return bed.ssh(host, f"openssl s_client -connect {address} </dev/null 2>/dev/null | openssl x509 -noout -enddate")


def test_a_timer_renews_only_certificates_even_with_a_host_away(bed: Bed) -> None:
    unit, others = f"kbootstrap-certs-{bed.spec.name}", [host for host in bed.spec.hosts if host != AWAY]
    bed.run("status").expect(BROKEN, "expires in 0 days", "no renewal is scheduled")
    bed.ssh("cp1", f"echo '# by hand' >>{DRIFT}")
    reader, units = _reader(bed), running_units(bed)
    ports = {port: served(bed, "cp1", port) for port in (2379, 2380, 6443, 10250)}
    bed.change({"kubelet": {"config": {"maxPods": 77}}, "kube_apiserver": {"extra_sans": ["edited.example"]}})
    bed.ssh(HOST, f"cat >{bed.inventory}", stdin=bed.inventory.read_text())
    bed.write({})

    with bed.without_power(AWAY):
        when = bed.ssh(HOST, "date --date='+45 seconds' +'%F %T'")
        assert unit in bed.run("certs", "schedule", "--host", HOST, "--on-calendar", when).expect().out
        with probing(reader) as probe:
            failed = f"systemctl is-failed {unit}.service"
            took = wait_until(lambda: bed.ssh(HOST, failed, check=False) == "failed", seconds=300, what="the run ends")
        log = bed.ssh(HOST, f"journalctl --no-pager --output=cat --unit={unit} --since=-6min")
        bed.note(f"ended after {took:.0f} s\n{probe.summary(probe.requests[0].began)}\n{log[-1500:]}")
        assert f"the certificates of {AWAY} could not be checked" in log
        assert min(one["days_left"] for one in certificates(bed, UNREACHABLE)) == 364
        assert f"Certificate renewal of {bed.spec.name} failed" in bed.ssh(HOST, "journalctl --priority=err -n 50")
    bed.run("status").expect(BROKEN, "the last scheduled renewal", f"{AWAY} could not be checked")

    after = running_units(bed)
    restarted = {line.split("Id=")[1].split(".")[0] for host in others for line in units[host] ^ after[host]}
    assert restarted == set(USERS.split()) - {"etcd"}
    assert [port for port, before in ports.items() if served(bed, "cp1", port) == before] == []
    assert bed.ssh("cp1", f"tail -n 1 {DRIFT}") == "# by hand"

    bed.ssh(HOST, f"systemctl start {unit}.service", timeout=300)
    assert min(one["days_left"] for one in certificates(bed)) == 364
    assert json.loads(bed.run("status", "--json").out)["status"]["renewal"]["error"] == ""
    assert bed.plan() == {"cp1": [f"update {DRIFT}", "restart kube-apiserver.service"]}
    assert probe.failures() == []
    bed.run("up").expect()
