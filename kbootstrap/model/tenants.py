"""The section of an inventory about tenants: teams that share the cluster, each in namespaces of its own."""

from collections.abc import Mapping
from types import MappingProxyType
from typing import Annotated, Any, Literal

from pydantic import AfterValidator, BeforeValidator, Field, GetJsonSchemaHandler
from pydantic_core import CoreSchema

from kbootstrap.model.applications import ServerName
from kbootstrap.model.fields import NonEmpty, Refused
from kbootstrap.model.quantities import Quantity
from kbootstrap.model.section import Section

ENTRY = "tenants"
"""Of all their objects, among what the inventory adds to the cluster."""
LABEL = "kbootstrap.io/tenant"
"""The label of a namespace that names its tenant."""

REQUESTS: Mapping[str, str] = MappingProxyType({"cpu": "100m", "memory": "128Mi"})
"""Of containers that name none, where the inventory says nothing else. With a quota, the API refuses those without."""

_COUNTED = frozenset(
    (
        *("cpu", "memory", "ephemeral-storage", "requests.cpu", "requests.memory", "requests.ephemeral-storage"),
        *("limits.cpu", "limits.memory", "limits.ephemeral-storage", "requests.storage", "persistentvolumeclaims"),
        *("pods", "services", "services.nodeports", "services.loadbalancers", "configmaps", "secrets"),
        *("replicationcontrollers", "resourcequotas"),
    )
)
"""What the API counts under a plain name (core/helper, standardQuotaResources); others have a `/`."""


def counted(text: str) -> str:
    """What a ResourceQuota can limit."""
    if text not in _COUNTED and "/" not in text and not text.removeprefix("requests.").startswith("hugepages-"):
        raise Refused(
            f"a quota cannot count {text!r}", "such as cpu, memory, pods, requests.storage or count/jobs.batch"
        )
    return text


def group(text: str) -> str:
    """A group of people, as their certificates or the identity provider name it."""
    if text.startswith("system:"):
        raise Refused(f"{text!r} is one of Kubernetes' own groups", "a group of your own")
    return text


Group = Annotated[NonEmpty, AfterValidator(group)]
ContainerResource = Literal["cpu", "memory", "ephemeral-storage"]
PodSecurity = Literal["privileged", "baseline", "restricted"]


class Defaults(Section):
    """What containers get that say nothing themselves, as in a container's `resources`."""

    requests: dict[ContainerResource, Quantity] = Field(
        {}, description="what is kept free for them; default: cpu: 100m, memory: 128Mi"
    )
    limits: dict[ContainerResource, Quantity] = Field(
        {}, description="what they may use at most; then a container that requests more must name its limit"
    )


class Access(Section):
    """Groups of people, by what they may do."""

    admin: tuple[Group, ...] = Field((), description="the same as edit, and give others rights in the namespace")
    edit: tuple[Group, ...] = Field((), description="run applications, read and change all that these need")
    view: tuple[Group, ...] = Field((), description="look at everything but Secrets")


class Rules(Section):
    """What holds in a namespace, beside what its tenant says for all."""

    quota: dict[Annotated[str, AfterValidator(counted)], Quantity] = Field(
        {}, description="for each namespace: how much there may be, as in a ResourceQuota"
    )
    defaults: Defaults = Defaults()
    access: Access = Access()
    pod_security: PodSecurity | None = Field(
        None, description="the Pod Security Standard that pods must meet; default: baseline"
    )


class _OrNames:
    """Lets a schema take a list of names, too."""

    def __get_pydantic_json_schema__(self, core: CoreSchema, handler: GetJsonSchemaHandler) -> dict[str, Any]:
        return {"anyOf": [handler(core), {"type": "array", "items": {"type": "string"}}]}


def _by_name(written: object) -> object:
    """Names alone are namespaces without rules of their own."""
    if isinstance(written, list) and all(isinstance(name, str) for name in written):
        return dict.fromkeys(written)
    return written


class Tenant(Rules):
    """A team: its namespaces, and what holds in all of them."""

    namespaces: Annotated[dict[str, Rules], BeforeValidator(_by_name), _OrNames()] = Field(
        min_length=1, description="their names, or by name what is different there"
    )
    hostnames: tuple[ServerName, ...] = Field(
        (), description="reserved for it, and the only ones it may use; default: those that it uses first"
    )

    def is_given(self, hostname: str) -> bool:
        """Whether `hostnames` has a name, or a wildcard above it."""
        return any(hostname == one or (one[0] == "*" and hostname.endswith(one[1:])) for one in self.hostnames)

    def rules(self, namespace: str) -> Rules:
        """All that holds in one of its namespaces: single values are the namespace's own, groups add up."""
        own = self.namespaces[namespace]
        return Rules(
            quota={**self.quota, **own.quota},
            defaults=Defaults(
                requests={**REQUESTS, **self.defaults.requests, **own.defaults.requests},
                limits={**self.defaults.limits, **own.defaults.limits},
            ),
            access=Access.model_validate(
                {role: tuple(dict.fromkeys((*groups, *getattr(own.access, role)))) for role, groups in self.access}
            ),
            pod_security=own.pod_security or self.pod_security or "baseline",
        )
