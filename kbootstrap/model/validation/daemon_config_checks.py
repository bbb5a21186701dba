"""Checks of `kubelet.config` and `kube_proxy.config`: errors if the daemon would exit, otherwise warnings."""

import re
from collections.abc import Iterator, Mapping

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.daemon_configs import KUBE_PROXY, KUBELET, ConfigKey, configurations, described_releases
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.model.yaml.document import Location

_NUMBER = r"(\d+\.?\d*|\.\d+)"
_GO_DURATION = re.compile(rf"[-+]?(0|({_NUMBER}(ns|us|µs|μs|ms|s|m|h))+)")
_QUANTITY = re.compile(rf"\+?{_NUMBER}([KMGTPE]i|[numkMGTPE]|[eE][-+]?\d+)?")
_RESERVABLE = ("cpu", "memory", "ephemeral-storage", "pid")
_EXPECTED = {
    "mapping": "a mapping (key: value)",
    "list": "a list",
    "string": "a string",
    "duration": "a duration with a unit, such as 30s or 1h30m",
    "boolean": "true or false",
    "integer": "an integer",
    "number": "a number",
}


def check_keys_and_types(cluster: Cluster) -> Iterator[Problem]:
    """Check that each key of `kubelet.config` and `kube_proxy.config` exists in this version and has the right type."""
    settings = cluster.settings
    for section, kind, config in (
        ("kubelet", KUBELET, settings.kubelet.config),
        ("kube_proxy", KUBE_PROXY, settings.kube_proxy.config),
    ):
        if config and cluster.kubernetes.series in described_releases():
            yield from _check((section, "config"), config, configurations()[kind], cluster.kubernetes.series)


def _check(where: Location, value: object, key: ConfigKey, series: str) -> Iterator[Problem]:
    daemon = str(where[0]).replace("_", "-")
    if key.releases and series not in key.releases:
        elsewhere = f"it exists in Kubernetes {', '.join(key.releases)}"
        yield Problem.at(where, f"{daemon} {series} does not know this key and ignores it", elsewhere, warning=True)
    elif not _has_type(value, key.type):
        yield Problem.at(where, f"expected {_EXPECTED[key.type]}: {daemon} would not start")
    elif isinstance(value, dict | list):
        for name, item in value.items() if isinstance(value, dict) else enumerate(value):
            if (child := key.child(name)) is not None:
                yield from _check((*where, name), item, child, series)
            else:
                better = did_you_mean(str(name), key.children)
                hint = f"did you mean {better!r}?" if better else None
                yield Problem.at((*where, name), f"{daemon} does not know this key and ignores it", hint, warning=True)


def _has_type(value: object, wanted: str) -> bool:
    if value is None or wanted == "any":
        return True
    if wanted in ("integer", "number"):
        return type(value) is int or (type(value) is float and wanted == "number")
    if wanted == "duration":
        return isinstance(value, str) and _GO_DURATION.fullmatch(value) is not None
    return isinstance(value, {"mapping": dict, "list": list, "string": str, "boolean": bool}[wanted])


def check_reservations(cluster: Cluster) -> Iterator[Problem]:
    """Check that the kubelet can reserve the listed resources and parse their quantities."""
    for key in ("systemReserved", "kubeReserved"):
        reserved = cluster.settings.kubelet.config.get(key)
        for resource, amount in reserved.items() if isinstance(reserved, Mapping) else ():
            where = ("kubelet", "config", key, resource)
            if resource not in _RESERVABLE:
                yield Problem.at(where, f"kubelet cannot reserve {resource!r}", f"one of {', '.join(_RESERVABLE)}")
            elif isinstance(amount, str) and _QUANTITY.fullmatch(amount) is None:
                yield Problem.at(
                    where, f"{amount!r} is not a quantity: kubelet would not start", "such as 1, 500m or 2Gi"
                )
