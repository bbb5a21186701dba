"""Check for configuration files that set kernel parameters to conflicting values."""

from collections.abc import Iterator
from pathlib import PurePosixPath

from kbootstrap.components.host.system import SYSCTL_LINK, kernel_parameters
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.sysctls import SYSCTL_CONF, SYSCTL_FILE, UFW_SYSCTL_CONF, SysctlSettings
from kbootstrap.model.cluster import Cluster, Host


def check_sysctls(cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Warn about sysctl files that conflict with kbootstrap's. Those that sort before it are defaults, and ignored."""
    ours = kernel_parameters(cluster, host)
    for other in facts[SysctlSettings()]:
        wanted = ours.values.get(other.key)
        is_later = other.file.name > SYSCTL_FILE.name
        if wanted is not None and is_later and not ours.accepts(other.key, other.value, wanted):
            yield Problem.of(
                host.name,
                "system-sysctl",
                f"{other.file} sets {other.key} = {other.value}, the cluster needs {wanted}; {_winner(other.file)}",
                f"on the host: remove that line from {other.file}",
                warning=True,
            )


def _winner(file: PurePosixPath) -> str:
    if file == SYSCTL_CONF:
        return "kbootstrap's value wins at boot, but not after `sysctl --system` or `sysctl -p`"
    if file == UFW_SYSCTL_CONF or file.name > SYSCTL_LINK.name:
        return "that file is applied after kbootstrap's, and wins at the next boot"
    return "kbootstrap's value wins"
