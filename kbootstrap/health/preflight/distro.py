"""Check a host's distribution: whether it is supported, its security module, and services that break Kubernetes."""

import re
from collections.abc import Iterator

from kbootstrap.components.host.distro import SELINUX_ENFORCES
from kbootstrap.distros.catalogue import DISTROS, distro_of
from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.identity import HostIdentity, Identity
from kbootstrap.facts.system.services import EnabledUnits
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki.paths import CA_CERTIFICATE, KUBERNETES
from kbootstrap.shell import sh

ENFORCING = Succeeds(SELINUX_ENFORCES)
CONFLICTS = EnabledUnits(tuple(unit for distro in DISTROS for unit in distro.conflicting_units))
CURL_CAN_READ = Succeeds(
    sh(
        t"! grep -qsxE '(/usr/bin/)?curl [(]enforce[)]' /sys/kernel/security/apparmor/profiles"
        t" || {CURL} file://{CA_CERTIFICATE}"
    )
)
"""Whether AppArmor enforces no profile of curl, or one that allows the cluster's files."""
DISTRO_FACTS = (ENFORCING, CURL_CAN_READ, CONFLICTS)


def check_distro(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check the host's distribution and what is particular to it."""
    distro = distro_of(facts[Identity()])
    yield from _support(host, facts[Identity()])
    if distro.has_selinux and cluster.settings_for(host).host.selinux == "refuse" and facts[ENFORCING]:
        yield Problem.of(
            host.name,
            "system-selinux",
            "SELinux is enforcing, or will be after the next boot; its policy confines nginx and keepalived",
            "set host: {selinux: permissive} (kbootstrap changes the mode), or {selinux: allow} with your own policy",
        )
    if not facts[CURL_CAN_READ]:
        yield Problem.of(
            host.name,
            "system-apparmor-curl",
            f"AppArmor confines curl: unless it may read {KUBERNETES}, health checks fail with errors about the CA",
            "on the host: apt-get install apparmor-utils && aa-complain /usr/bin/curl",
            warning=True,
        )
    for unit in facts[CONFLICTS]:
        if unit in distro.conflicting_units:
            message = f"has {unit} enabled, which {distro.conflicting_units[unit]}"
            hint = f"on the host: systemctl disable {unit} and any timer of that name, then reboot"
            yield Problem.of(host.name, "services-distribution", message, hint, warning=True)


def _support(host: Host, identity: HostIdentity) -> Iterator[Problem]:
    distro = distro_of(identity)
    os = f"{identity.os or 'an unknown system'} {identity.os_version}".strip()
    if distro.takes_debs and "apt-get" in identity.missing_tools:
        hint = f"kbootstrap supports {'; '.join(family.supported for family in DISTROS)}: install one of them"
        yield Problem.of(host.name, "system-unsupported", f"runs {os}, which has no apt", hint)
    elif identity.os not in distro.oldest or release_number(identity.os_version) < distro.oldest[identity.os]:
        hint = f"use {distro.supported}"
        yield Problem.of(host.name, "system-unsupported", f"runs {os}, which is not supported", hint, warning=True)
    elif distro.experimental:
        hint = Advice(
            "kbootstrap is tested only with a stand-in for it: run {} after `up` and after a reboot", "verify"
        )
        yield Problem.of(
            host.name, "system-experimental", f"runs {os}, whose support is experimental", hint, warning=True
        )


def release_number(version: str) -> tuple[int, ...]:
    """Return the major and minor number of a distribution's or kernel's version."""
    return tuple(int(part) for part in re.findall(r"\d+", version)[:2])
