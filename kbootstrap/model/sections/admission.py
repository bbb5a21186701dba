"""The admission plugins that the inventory can enable or configure."""

from collections.abc import Mapping
from typing import Annotated, Any, Literal, get_args

from pydantic import AfterValidator

from kbootstrap.model.objects.manifests import resolve_scalar
from kbootstrap.model.sections.tenants import PodSecurity
from kbootstrap.model.values.fields import InvalidValue, dns_label, free_form

Plugin = Literal[
    "AlwaysPullImages",
    "DenyServiceExternalIPs",
    "EventRateLimit",
    "ExtendedResourceToleration",
    "ImagePolicyWebhook",
    "LimitPodHardAntiAffinityTopology",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "NamespaceAutoProvision",
    "OwnerReferencesPermissionEnforcement",
    "PodNodeSelector",
    "PodSecurity",
    "PodTolerationRestriction",
    "ResourceQuota",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
]
"""The plugins of all supported releases that are disabled by default or have a configuration."""

_MODES = ("enforce", "warn", "audit")
_POD_SECURITY_KEYS = {
    "defaults": (*_MODES, *(f"{mode}-version" for mode in _MODES)),
    "exemptions": ("namespaces", "usernames", "runtimeClasses"),
}


def _check_pod_security(plugins: Mapping[str, dict[str, Any] | None]) -> Mapping[str, dict[str, Any] | None]:
    """Validate the configuration of the plugin PodSecurity, which is merged over kbootstrap's."""
    for part, values in (plugins.get("PodSecurity") or {}).items():
        if part in ("apiVersion", "kind"):
            continue
        if not isinstance(values, dict) or part not in _POD_SECURITY_KEYS or values.keys() - _POD_SECURITY_KEYS[part]:
            hint = "; ".join(f"{name} has {', '.join(keys)}" for name, keys in _POD_SECURITY_KEYS.items())
            raise InvalidValue(f"PodSecurity.{part} is not valid", hint)
        for key, value in values.items():
            if key in _MODES and value not in get_args(PodSecurity):
                raise InvalidValue(f"PodSecurity.{part}.{key} is not a level", ", ".join(get_args(PodSecurity)))
            if part == "exemptions" and not (isinstance(value, list) and all(isinstance(v, str) for v in value)):
                raise InvalidValue(f"PodSecurity.{part}.{key} is not a list of names")
        for namespace in values.get("namespaces", ()):
            dns_label(namespace)
    return plugins


AdmissionPlugins = Annotated[
    dict[Plugin, Annotated[dict[str, Any] | None, free_form(resolve_scalar)]], AfterValidator(_check_pod_security)
]
