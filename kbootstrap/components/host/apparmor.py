"""AppArmor's parser, which minimal images lack. Without it, containerd runs pods unconfined, and rejects profiles."""

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import sh
from kbootstrap.steps.package import INSTALLED

PACKAGE = "apparmor"
UNIT = "apparmor.service"

IS_COMPLETE = Succeeds(
    sh(
        t"[ -e /sbin/apparmor_parser ] || ! grep -qsx Y /sys/module/apparmor/parameters/enabled ||"
        t" systemd-detect-virt --quiet --container"
    )
)
"""Whether the host has the parser, or no AppArmor of its own."""
IS_AS_FOUND = Succeeds(sh(t"! grep -qsx {PACKAGE} {INSTALLED}"))
"""Whether kbootstrap has never installed the package."""
APPARMOR_FACTS = (IS_COMPLETE, IS_AS_FOUND)
"""Read from nodes only."""


def installs_apparmor(cluster: Cluster, facts: Facts) -> bool:
    """Whether kbootstrap installs the parser on a host, or has done so. Bundles do not contain it."""
    is_due = not facts.get(IS_COMPLETE, True) and cluster.settings.artifacts.source != "cache"
    return is_due or not facts.get(IS_AS_FOUND, True)
