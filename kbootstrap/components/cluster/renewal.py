"""Automatic renewal of certificates: the agent's job and its timer, on every host.

Control-plane hosts sign, and publish the other hosts' certificates in the API. operations/runner/renewal.py tells the
job which certificates there are. docs/how-to/certificates.md gives the reasons for the design.
"""

from datetime import timedelta
from math import ceil
from random import Random

from kbootstrap.agent.renewal.config import RUN_SECONDS, Config
from kbootstrap.components.agent import Job, clock_servers
from kbootstrap.components.binaries import LIBEXEC
from kbootstrap.components.cluster.kubectl import ADMIN_KUBECTL, REQUEST_TIMEOUT
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.components.service import NETWORK_SANDBOX, unit_path
from kbootstrap.facts.installed.renewal import LONGEST_INTERVAL, TIMER_STATE
from kbootstrap.facts.installed.runs import RUN_FILES
from kbootstrap.facts.kubernetes.renewal import NAMESPACE, OFFERS
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference import ports
from kbootstrap.pki import paths
from kbootstrap.pki.certificate import MAX_RENEWAL_FRACTION
from kbootstrap.pki.issue import CLOCK_SKEW
from kbootstrap.render.renderer import render_file
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import RetiredUnit, Unit

SERVICE = "kube-certificate-renewal.service"
TIMER = "kube-certificate-renewal.timer"
SCRIPT = LIBEXEC / "kube-certificate-renewal"
JOB = Job("renewal", CONFIG_DIR / "kube-certificate-renewal.json")


def config_of(cluster: Cluster, host: Host) -> Config:
    """Return a host's configuration. It renews before `up` would, by a margin that has room for several offers."""
    settings, timeouts = cluster.settings.certificates, cluster.settings.timeouts
    lifetime = timedelta(days=settings.days)
    due_for_up = min(timedelta(days=settings.renew_before_days), (lifetime + CLOCK_SKEW) * MAX_RENEWAL_FRACTION)
    margin = min(LONGEST_INTERVAL, lifetime / 6)
    delay = margin / 4 * Random(host.name).random()  # noqa: S311 - so that a fault shows on a few hosts first
    return Config(
        host=host.name,
        days=ceil(settings.days),
        window=ceil((due_for_up + margin - delay).total_seconds()),
        signing_interval=ceil((margin / 4).total_seconds()),
        grace=ceil(min(timedelta(days=1), margin / 4).total_seconds()),
        clock_skew=CLOCK_SKEW.seconds,
        clocks=(clock_servers(cluster, host) or [f"{host.address}:{ports.KUBELET}"]) if host.is_control_plane else [],
        state=str(TIMER_STATE),
        stamps=str(STAMPS),
        runs=RUN_FILES,
        cas=[*map(str, paths.CA_CERTIFICATES)],
        api_ca=str(paths.CA_CERTIFICATE),
        namespace=NAMESPACE,
        offers=OFFERS,
        kubectl=ADMIN_KUBECTL,
        request_timeout=timeouts.scaled(REQUEST_TIMEOUT),
    )


def certificate_renewal(ctx: HostContext) -> list[Step]:
    """Install the timer that renews the host's certificates, or remove it if the inventory turns that off.

    Healthy when `systemctl start kube-certificate-renewal.service` logs no error.
    """
    if not ctx.cluster.settings.certificates.auto_renew:
        return [RetiredUnit(unit_path(TIMER)), RetiredUnit(unit_path(SERVICE), (SCRIPT, JOB.config, TIMER_STATE))]
    service = render_file(
        "renewal/renew.service.j2",
        timer=TIMER,
        script=SCRIPT,
        seconds=RUN_SECONDS,
        writable=paths.KUBERNETES,
        options=NETWORK_SANDBOX,
    )
    return [
        *JOB.install(config_of(ctx.cluster, ctx.host)),
        JOB.script(SCRIPT),
        File(unit_path(SERVICE), service),
        File(unit_path(TIMER), render_file("renewal/renew.timer.j2", script=SCRIPT)),
        Unit(TIMER, (unit_path(TIMER), unit_path(SERVICE))),
    ]
