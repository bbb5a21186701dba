"""The routers with which Traefik applies `allowed_sources` to requests that have not passed that check at the edge."""

from collections.abc import Iterable, Mapping, Sequence
from ipaddress import IPv4Network
from typing import Any

from kbootstrap.model.cluster import Cluster
from kbootstrap.model.edge import applications_of, forwarders
from kbootstrap.model.sections.addons import EnabledAddon
from kbootstrap.model.sections.applications import Application

_PRIORITY = 2**63 - 1 - 1000
"""The highest that Traefik allows (maxUserPriority), so that these routers precede those of Ingresses."""
_IS_ACME_CHALLENGE = "PathRegexp(`^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$`)"
_NOBODY = "255.255.255.255/32"


def refusals(cluster: Cluster, addon: EnabledAddon) -> dict[str, Any]:
    """Return the configuration for Traefik's file provider; empty if none of its applications is restricted.

    A load balancer that passes TLS through checks the name in the handshake, not that in the request. So a restricted
    name is also refused at the entry point that only other applications use.
    """
    applications = list(applications_of(cluster, addon.name).values())
    restricted = [one for one in applications if one.allowed_sources]
    if not (restricted and addon.addon.ingress):
        return {}
    is_forwarded = _is_from(forwarders(cluster, addon.name))
    is_denied = _any_of(_is_denied(cluster, addon, one) for one in restricted)
    routers = {"not-allowed": _refuse(f"{is_denied} && !{is_forwarded}", "web", "websecure")}
    for entry_point in sorted({*map(_entry_point, applications)}):
        if others := [_has_name(cluster, one) for one in restricted if _entry_point(one) != entry_point]:
            routers[f"not-at-{entry_point}"] = _refuse(f"{_any_of(others)} && {is_forwarded}", entry_point)
    return {"http": {"routers": routers, "middlewares": {"refuse": {"ipAllowList": {"sourceRange": [_NOBODY]}}}}}


def _refuse(rule: str, *entry_points: str) -> Mapping[str, Any]:
    return {
        "entryPoints": entry_points,
        "rule": f"{rule} && !{_IS_ACME_CHALLENGE}",
        "priority": _PRIORITY,
        "middlewares": ["refuse"],
        "service": "noop@internal",
    }


def _entry_point(application: Application) -> str:
    return "websecure" if application.protocol == "tls" else "web"


def _is_denied(cluster: Cluster, addon: EnabledAddon, application: Application) -> str:
    """Sources that cannot reach Traefik directly are left out, so that an edit of them does not restart it."""
    pods = (cluster.settings.network.pods, *cluster.settings.network.former_pods)
    has_address = bool(getattr(addon.settings, "address", None))
    allowed = [cidr for cidr in application.allowed_sources if has_address or any(map(cidr.overlaps, pods))]
    return _has_name(cluster, application) + (f" && !{_is_from(allowed)}" if allowed else "")


def _has_name(cluster: Cluster, application: Application) -> str:
    """As at the edge, another application's exact name takes precedence over a wildcard."""
    names = application.server_names
    others = (name for one in cluster.settings.applications.values() for name in one.server_names if name not in names)
    taken = [name for name in others if f"*.{name.partition('.')[2]}" in names]
    return _is_host(names) + (f" && !{_is_host(taken)}" if taken else "")


def _is_host(names: Sequence[str]) -> str:
    patterns = (name.replace(".", "[.]").replace("*", "[^.]*") for name in names)
    return f"HostRegexp(`^({'|'.join(patterns)})[.]?$`)"


def _is_from(cidrs: Iterable[IPv4Network]) -> str:
    return _any_of(f"ClientIP(`{cidr}`)" for cidr in cidrs)


def _any_of(rules: Iterable[str]) -> str:
    return f"({' || '.join(rules)})"
