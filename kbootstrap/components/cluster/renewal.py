"""Automatic renewal of certificates: the script and its timer, on every host.

Control-plane hosts sign, and publish the other hosts' certificates in the API. workflows/converge/renewal.py tells the
script which certificates there are. docs/how-to/certificates.md gives the reasons for the design.
"""

from dataclasses import dataclass
from datetime import timedelta
from math import ceil
from pathlib import PurePosixPath

from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.cluster.kubectl import REQUEST_TIMEOUT, kubectl
from kbootstrap.components.context import HostContext
from kbootstrap.components.service import NETWORK_SANDBOX, unit_path
from kbootstrap.facts.curl import CURL
from kbootstrap.facts.fact import scale_assignment
from kbootstrap.facts.installed.renewal import LONGEST_INTERVAL, TIMER_ERROR, TIMER_RECORD, TIMER_STATE
from kbootstrap.facts.installed.runs import HOST_JOURNAL, LOCK_FILE, OWNER_FILE
from kbootstrap.facts.kubernetes.renewal import NAMESPACE, OFFERS
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.pki.certificate import MAX_RENEWAL_FRACTION
from kbootstrap.pki.issue import CLOCK_SKEW
from kbootstrap.render.renderer import render, render_file
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = "kube-certificate-renewal.service"
TIMER = "kube-certificate-renewal.timer"
SCRIPT = LIBEXEC / "kube-certificate-renewal"

RUN_SECONDS = 3600
"""The timeout of a run, in which a control-plane host may sign for a thousand others."""


@dataclass(frozen=True, slots=True)
class RenewalScript:
    """Template variables of the script. Times are in seconds, except for `days`."""

    host: str
    days: int
    window: int
    signing_interval: int
    grace: int
    scale: str
    request_timeout: int
    clock_skew: int = CLOCK_SKEW.seconds
    urgent: int = 3600
    """A certificate with less time left is replaced even by one that was signed a moment ago."""
    run_limit: int = RUN_SECONDS
    timer: str = TIMER
    record: PurePosixPath = TIMER_RECORD
    state: PurePosixPath = TIMER_STATE
    error: PurePosixPath = TIMER_ERROR
    stamps: PurePosixPath = STAMPS
    lock: str = LOCK_FILE
    owner: str = OWNER_FILE
    journal: str = HOST_JOURNAL
    cas: tuple[PurePosixPath, ...] = paths.CA_CERTIFICATES
    api_ca: PurePosixPath = paths.CA_CERTIFICATE
    namespace: str = NAMESPACE
    offers: str = OFFERS
    kubectl: str = kubectl('"$@"')
    curl: str = CURL


def script_variables(cluster: Cluster, host: Host) -> RenewalScript:
    """Return the script's variables. It renews before `up` would, by a margin that has room for several offers."""
    settings, timeouts = cluster.settings.certificates, cluster.settings.timeouts
    lifetime = timedelta(days=settings.days)
    due_for_up = min(timedelta(days=settings.renew_before_days), (lifetime + CLOCK_SKEW) * MAX_RENEWAL_FRACTION)
    margin = min(LONGEST_INTERVAL, lifetime / 6)
    return RenewalScript(
        host=host.name,
        days=ceil(settings.days),
        window=ceil((due_for_up + margin).total_seconds()),
        signing_interval=ceil((margin / 4).total_seconds()),
        grace=ceil(min(timedelta(days=1), margin / 4).total_seconds()),
        scale=scale_assignment(timeouts.scale),
        request_timeout=timeouts.scaled(REQUEST_TIMEOUT),
    )


def certificate_renewal(ctx: HostContext) -> list[Step]:
    """Install the timer that renews the host's certificates, or remove it if the inventory turns that off.

    Healthy when `systemctl start kube-certificate-renewal.service` logs no error.
    """
    if not ctx.cluster.settings.certificates.auto_renew:
        return [RetiredUnit(unit_path(TIMER)), RetiredUnit(unit_path(SERVICE), (SCRIPT, TIMER_STATE))]
    service = render_file(
        "renewal/renew.service.j2",
        timer=TIMER,
        script=SCRIPT,
        seconds=RUN_SECONDS,
        writable=paths.KUBERNETES,
        options=NETWORK_SANDBOX,
    )
    return [
        File(SCRIPT, render("renewal/renew.sh.j2", script_variables(ctx.cluster, ctx.host)), 0o755),
        File(unit_path(SERVICE), service),
        File(unit_path(TIMER), render_file("renewal/renew.timer.j2", script=SCRIPT)),
        Unit(TIMER, (unit_path(TIMER), unit_path(SERVICE))),
    ]
