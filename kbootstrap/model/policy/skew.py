"""Which component versions may run together, and which upgrade paths are allowed.

Source: the Kubernetes version skew policy (kubernetes.io/releases/version-skew-policy).
"""

from collections.abc import Collection, Iterable, Mapping
from typing import Final

from kbootstrap.model.versions import Version

APISERVER: Final = "kube-apiserver"
CONTROLLERS: Final = ("kube-controller-manager", "kube-scheduler")
NODE_COMPONENTS: Final = ("kubelet", "kube-proxy")
VERSIONED_COMPONENTS: Final = (APISERVER, *CONTROLLERS, *NODE_COMPONENTS)

MAX_CONTROLLER_SKEW = 1
"""How many minor versions a controller-manager or scheduler may lag behind any apiserver it talks to."""
MAX_NODE_SKEW = 3
"""How many minor versions a kubelet or kube-proxy may lag behind any apiserver it talks to."""
MAX_APISERVER_SKEW = 1
"""How many minor versions the apiservers of a cluster may differ by."""

Installed = Mapping[str, Mapping[str, Version]]
"""The installed versions, by host and component."""


def violations(installed: Installed) -> list[str]:
    """Return the violations of Kubernetes' version skew policy, assuming any component may talk to any apiserver."""
    minors = [parts[APISERVER].minor for parts in installed.values() if APISERVER in parts]
    if not minors:
        return []
    lowest, highest = min(minors), max(minors)
    problems = []
    if highest - lowest > MAX_APISERVER_SKEW:
        problems.append(f"apiservers are {highest - lowest} minor versions apart")
    for host, parts in installed.items():
        for name in (name for name in (*CONTROLLERS, *NODE_COMPONENTS) if name in parts):
            what = f"{name} {parts[name]} on {host}"
            lag = MAX_CONTROLLER_SKEW if name in CONTROLLERS else MAX_NODE_SKEW
            if parts[name].minor > lowest:
                problems.append(f"{what} is newer than an apiserver of minor version {lowest}")
            elif highest - parts[name].minor > lag:
                problems.append(f"{what} is more than {lag} minor{'s' if lag > 1 else ''} older than an apiserver")
    return problems


def with_version(installed: Installed, hosts: Iterable[str], parts: Collection[str], version: Version) -> Installed:
    """Return a copy of `installed` with the given components of the given hosts at `version`."""
    after = {host: dict(versions) for host, versions in installed.items()}
    for host in hosts:
        after.setdefault(host, {}).update({part: version for part in parts if part in VERSIONED_COMPONENTS})
    return after


def oldest(installed: Installed) -> Version | None:
    """Return the oldest version of any component, or None if nothing is installed."""
    return min((version for parts in installed.values() for version in parts.values()), default=None)


def newest(installed: Installed) -> Version | None:
    """Return the newest version of any component, or None if nothing is installed."""
    return max((version for parts in installed.values() for version in parts.values()), default=None)


def control_plane_versions(installed: Installed) -> set[Version]:
    """Return the versions of all apiservers, controller managers and schedulers."""
    return {version for parts in installed.values() for name, version in parts.items() if name not in NODE_COMPONENTS}


def upgrade_error(current: Version, target: Version, known: Collection[Version]) -> str | None:
    """Return why a cluster cannot change from one version to another in one step, or None if it can.

    Intermediate versions are suggested from `known`; a minor version that is not among them is shown as `1.37.x`.
    """
    if target.major != current.major:
        return f"Kubernetes {current} and {target} have different major versions"
    if target.minor > current.minor + 1:
        newest_of = {version.series: version for version in sorted(known)}
        series = (f"{current.major}.{minor}" for minor in range(current.minor + 1, target.minor))
        path = " -> ".join(
            str(stop) for stop in (current, *(newest_of.get(each, f"{each}.x") for each in series), target)
        )
        return f"no minor version may be skipped between {current} and {target}: upgrade {path}, one at a time"
    if target.minor < current.minor - 1:
        return f"{target} is more than one minor version older than {current}: it may not be able to read stored data"
    return None
