"""`status` lists causes before their symptoms."""

from dataclasses import replace

import pytest

from kbootstrap.facts.installed.certificates import CertificateFiles
from kbootstrap.facts.installed.renewal import TimerError
from kbootstrap.facts.system.disks import DiskSpace
from kbootstrap.health.rules.diagnosis import diagnose, etcd_problems
from tests.support.preflight_facts import FREE_SPACE
from tests.support.status.basic import CLUSTER, MEMBERS, certificate, everywhere, problems, status, without_api


def outage(kind, value, **how):
    """The status without etcd and the API, with one more fact changed on all hosts."""
    return status(without_api(everywhere(kind, value), stopped=MEMBERS), **how)


@pytest.mark.parametrize("find", [diagnose, etcd_problems])
def test_expired_certificates_precede_all_advice_to_recover(find):
    found = find(outage(CertificateFiles, certificate("admin.conf", days=-2), unreachable=("cp3",)), CLUSTER.settings)
    assert (found[0].code, found[0].commands) == ("certificate-expiring", (("certs", "renew"),))
    assert any("recover" in (one.hint or "") for one in found)


def test_a_certificate_that_is_only_due_is_no_cause():
    codes = [one.code for one in problems(outage(CertificateFiles, certificate("admin.conf", days=2)))]
    assert codes.index("etcd-no-quorum") < codes.index("endpoint-down") < codes.index("certificate-expiring")


def test_a_full_disk_precedes_the_lost_quorum():
    full = replace(FREE_SPACE, mount="/var/lib/etcd", free_bytes=0)
    assert problems(outage(DiskSpace, full))[0].code == "etcd-disk-full"


def test_a_failing_renewal_timer_is_a_problem():
    [problem] = problems(status({"w1": {TimerError(): "cannot download"}}))
    assert (problem.code, problem.text) == ("renewal-failed", "w1: it cannot renew its certificates: cannot download")
