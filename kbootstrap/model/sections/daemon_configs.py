"""The keys and types of the kubelet's and kube-proxy's configuration files, as their Go source declares them."""

from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from pydantic import BeforeValidator

from kbootstrap.model.objects.manifests import resolve_scalar
from kbootstrap.model.yaml.nodes import Plain

KUBELET = "KubeletConfiguration"
KUBE_PROXY = "KubeProxyConfiguration"
_ITEMS = "*"
_KEYS = Path(__file__).with_suffix(".txt")


@dataclass(frozen=True, slots=True)
class ConfigKey:
    """A key of a daemon's configuration. `releases` are the Kubernetes minor releases that have it; empty for all."""

    type: str
    releases: tuple[str, ...]
    children: dict[str, ConfigKey]

    def child(self, name: str | int) -> ConfigKey | None:
        """Return the key or list item below this one, or None if the daemon does not know it."""
        return self if self.type == "any" else self.children.get(_ITEMS) or self.children.get(str(name))


@cache
def configurations() -> Mapping[str, ConfigKey]:
    """Return the tree of valid keys for KubeletConfiguration and for KubeProxyConfiguration, by kind."""
    roots: dict[str, ConfigKey] = {}
    for line in _KEYS.read_text().splitlines():
        if line.startswith((KUBELET, KUBE_PROXY)):
            path, kind, *releases = line.split()
            *parents, name = path.split(".")
            siblings = roots
            for parent in parents:
                siblings = siblings[parent].children
            siblings[name] = ConfigKey(kind, tuple(releases), {})
    return roots


def described_releases() -> list[str]:
    """Return the Kubernetes minor releases whose keys are known."""
    return _KEYS.read_text().partition("# Releases:")[2].partition("\n")[0].split()


def typed_as(kind: str) -> BeforeValidator:
    """Return a validator that casts scalars to the daemon's types: `cpu: 1` to "1", `maxPods: "50"` to 50."""
    return BeforeValidator(lambda value: _typed(value, configurations()[kind]))


def _typed(value: object, key: ConfigKey | None) -> object:
    if isinstance(value, dict):
        return {str(name): _typed(item, key and key.child(name)) for name, item in value.items()}
    if isinstance(value, list):
        return [_typed(item, key and key.child(_ITEMS)) for item in value]
    wanted = key.type if key else None
    if value is not None and wanted in ("string", "duration"):
        return str(value)
    if isinstance(value, str) and wanted in ("boolean", "integer", "number"):
        return resolve_scalar(value)
    return value.resolve() if isinstance(value, Plain) else value
