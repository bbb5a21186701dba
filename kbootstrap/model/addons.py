"""Add-ons: each is a folder with manifests, and with a file that says what it takes, and what can be set.

The inventory's section `addons` is made from those files, so that a new add-on is only another folder.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from functools import cache
from pathlib import Path
from types import GenericAlias
from typing import TYPE_CHECKING, Annotated, Any, NamedTuple

import yaml
from pydantic import AfterValidator, Field, create_model, model_validator

from kbootstrap.model.applications import IngressController, host_and_port
from kbootstrap.model.charts import Chart
from kbootstrap.model.document import Location
from kbootstrap.model.fields import DnsLabel, DnsName, HostFolder, Port, Refused, email, http_address, one_line
from kbootstrap.model.passwords import StoredPassword
from kbootstrap.model.section import Section
from kbootstrap.model.versions import Version
from kbootstrap.resources import folder

FOLDER = "addons"
FILE = "addon.yml"
PART_OF = "app.kubernetes.io/part-of"
INGRESS_PORTS = {"http": 8000, "https": 8443}
"""The container ports of ingress controllers that are add-ons."""

MAX_INSTANCE_NAME = 40
"""With the add-on's name before it, it is the name of a namespace, which may have 63 characters."""


def _secret_key(text: str) -> str:
    if not re.fullmatch(r"\w[\w.-]{0,252}", text, re.ASCII):
        raise Refused(f"{text!r} is not a file name for a secret", "letters, digits, '-', '_' and '.'")
    return text


_TYPES: Mapping[str, Any] = {
    "boolean": bool,
    "integer": int,
    "text": Annotated[str, AfterValidator(one_line)],
    "node_port": Port,
    "path": HostFolder,
    "ca_file": Path,
    "alertmanager_file": Path,
    "secrets": dict[Annotated[str, AfterValidator(_secret_key)], StoredPassword],
    "name": DnsName,
    "names": tuple[DnsLabel, ...],
    "address": Annotated[str, AfterValidator(http_address)],
    "email": Annotated[str, AfterValidator(email)],
    "server": Annotated[str, AfterValidator(host_and_port)],
}

Minor = Annotated[str, Field(pattern=r"^\d+\.\d+$")]


class Fit(Section):
    """The Kubernetes versions that an add-on runs on: from one minor release to another, or to all that follow."""

    since: Minor
    until: Minor | None = None

    def includes(self, version: Version) -> bool:
        """Whether it runs on a version."""
        minor = (version.major, version.minor)
        return _numbers(self.since) <= minor and (self.until is None or minor <= _numbers(self.until))

    def __str__(self) -> str:
        return f"{self.since} or later" if self.until is None else f"{self.since} to {self.until}"


class Setting(Section):
    """A key that an add-on has in the inventory; without a `default` it must be there, and `null` is none."""

    type: str = Field(description="a key of _TYPES")
    default: bool | int | str | tuple[str, ...] | None = None
    description: str
    minimum: int | None = None
    needs: tuple[str, ...] = Field((), description="the keys that must be there when this one is")
    excludes: tuple[str, ...] = Field((), description="the keys that must not be there when this one is")

    @property
    def value(self) -> Any:  # noqa: ANN401 - a type that is chosen by data
        """The type of what the inventory may say."""
        kind = _TYPES[self.type]
        return kind | None if self.default is None and "default" in self.model_fields_set else kind


class Page(Section):
    """A web page of an add-on, for `kbootstrap open`."""

    description: str
    service: str = Field(description="the Service in the add-on's namespace")
    port: int = Field(description="of the Service")
    path: str = "/"
    viewer: str | None = Field(None, description="the ServiceAccount whose token logs in, if the page has a login")
    admin: str | None = Field(None, description="the ServiceAccount whose token logs in with --admin")


class Addon(Section):
    """What an add-on takes. Its pods have the label PART_OF with its name."""

    name: str = Field(description="that of its folder")
    description: str
    kubernetes: Fit
    images: tuple[str, ...] = Field((), description="by their names in the catalogue")
    programs: tuple[str, ...] = Field((), description="that run on every host, by their names in the catalogue")
    packages: tuple[str, ...] = Field((), description="of the operating system, that every host needs for it")
    namespace: str
    ready: tuple[str, ...] = Field((), description="what must run, each as deployments/NAME")
    service: str | None = Field(None, description="what runs on each node instead, as a unit of systemd")
    apis: tuple[str, ...] = Field((), description="the APIServices that it answers for")
    ingress: str | None = Field(None, description="of an ingress controller: the setting with its NodePort for HTTP")
    ingress_tls: str | None = Field(None, description="the same for HTTPS")
    storage_class: str | None = Field(None, description="the StorageClass that it makes volumes for")
    volumes: bool = Field(default=False, description="whether it needs volumes, of the default class")
    issuer: str | None = Field(None, description="the ClusterIssuer that needs nobody outside to give certificates")
    enforces_policies: bool = Field(default=False, description="whether NetworkPolicies hold with it")
    private: bool = Field(default=False, description="whether it serves data without a login")
    chart: Chart | None = Field(None, description="a Helm chart that it brings; values.yaml.j2 has the values")
    pages: dict[str, Page] = Field({}, description="by the names that `kbootstrap open` takes")
    settings: dict[str, Setting] = Field({}, description="by the keys that the inventory has for it")
    instances: dict[str, Setting] = Field({}, description="the settings of further instances, where there may be some")


def _numbers(minor: str) -> tuple[int, int]:
    major, _, rest = minor.partition(".")
    return int(major), int(rest)


@cache
def known_addons() -> Mapping[str, Addon]:
    """Those that come with the package, by name."""
    files = sorted(folder(FOLDER).glob(f"*/{FILE}"))
    return {
        file.parent.name: Addon(name=file.parent.name, **yaml.load(file.read_bytes(), Loader=yaml.CSafeLoader))
        for file in files
    }


def is_service(name: str) -> bool:
    """Whether an add-on runs as a service of each node, and has no pods. Further instances have some."""
    return name in known_addons() and known_addons()[name].service is not None


class _Entries(Section):
    """An add-on without settings may be a key alone."""

    @model_validator(mode="before")
    @classmethod
    def _nothing_is_all_defaults(cls, written: object) -> object:
        if not isinstance(written, dict):
            return written
        return {name: {} if value is None else value for name, value in written.items()}


def _instance_name(text: str) -> str:
    if len(text) > MAX_INSTANCE_NAME:
        raise Refused(f"{text!r} is too long", f"at most {MAX_INSTANCE_NAME} characters")
    return text


InstanceName = Annotated[DnsLabel, AfterValidator(_instance_name)]


def _settings(name: str, addon: Addon) -> Any:  # noqa: ANN401 - a model that is made here
    if not addon.instances:
        return _section(name, addon.description, addon.settings)
    one = _section(f"{name}-instance", f"One more {name}, beside the first.", addon.instances)
    by_name = GenericAlias(dict, (InstanceName, one))
    about = f"more of them; NAME is {name}-NAME in the cluster"
    return _section(name, addon.description, addon.settings, instances=(by_name, Field({}, description=about)))


def _section(name: str, description: str, settings: Mapping[str, Setting], **more: Any) -> Any:  # noqa: ANN401
    fields: dict[str, Any] = {
        key: (
            one.value,
            Field(
                one.default if "default" in one.model_fields_set else ...,
                ge=one.minimum,
                description=one.description,
                validate_default=True,
            ),
        )
        for key, one in settings.items()
    }
    made = create_model(name, __base__=Section, __module__=__name__, __doc__=description, **fields, **more)
    globals()[name] = made  # pickle finds it there: settings are handed to other processes
    return made


if TYPE_CHECKING:
    Addons = Section
else:
    Addons = create_model(
        "Addons",
        __base__=_Entries,
        __module__=__name__,
        __doc__="What is installed in the cluster beside DNS; nothing, unless it is named here.",
        **{
            name: (_settings(name, addon) | None, Field(None, description=addon.description))
            for name, addon in known_addons().items()
        },
    )


class Chosen(NamedTuple):
    """An add-on that an inventory names, or a further instance of one."""

    name: str
    """In the cluster, and for applications."""
    addon: Addon
    settings: Section
    place: Location
    """Where the inventory has the settings."""


def chosen(addons: Addons) -> Iterator[Chosen]:
    """What an inventory names. Each further instance is an add-on in a namespace of its own."""
    for name, settings in addons:
        if settings is None:
            continue
        addon, place = known_addons()[name], ("addons", name)
        yield Chosen(name, addon, settings, place)
        for instance, own in getattr(settings, "instances", {}).items():
            full = f"{name}-{instance}"
            further = addon.model_copy(update={"namespace": full, "settings": addon.instances})
            yield Chosen(full, further, own, (*place, "instances", instance))


def images(addons: Addons) -> tuple[str, ...]:
    """What they run, by the names of the catalogue."""
    return tuple(dict.fromkeys(image for one in chosen(addons) for image in one.addon.images))


def settings_of(addons: Addons, name: str) -> Section | None:
    """What the inventory says of an add-on; nothing when it does not have it."""
    return next((one.settings for one in chosen(addons) if one.name == name), None)


def replicas(settings: Section, nodes: int) -> int:
    """How many pods an add-on has of what several nodes may have; no setting means one."""
    return min(getattr(settings, "replicas", 1), nodes)


def programs(addons: Addons) -> tuple[str, ...]:
    """What they run on hosts, by the names of the catalogue."""
    return tuple(dict.fromkeys(program for one in chosen(addons) for program in one.addon.programs))


def packages(addons: Addons) -> tuple[str, ...]:
    """What they need from the hosts' distribution."""
    return tuple(dict.fromkeys(package for one in chosen(addons) for package in one.addon.packages))


def ingress_controllers(addons: Addons) -> Mapping[str, IngressController]:
    """Those that applications may be behind, by name."""
    return {
        one.name: IngressController(
            node_port=getattr(one.settings, one.addon.ingress),
            tls_node_port=getattr(one.settings, one.addon.ingress_tls) if one.addon.ingress_tls else None,
        )
        for one in chosen(addons)
        if one.addon.ingress is not None
    }


def open_controllers(addons: Addons) -> Mapping[str, IngressController]:
    """The same of those that serve all namespaces."""
    limited = {one.name for one in chosen(addons) if getattr(one.settings, "namespaces", ())}
    return {name: one for name, one in ingress_controllers(addons).items() if name not in limited}


def storage_classes(addons: Addons) -> tuple[str, ...]:
    """Those that add-ons make volumes for."""
    return tuple(one.addon.storage_class for one in chosen(addons) if one.addon.storage_class is not None)


def issuers(addons: Addons) -> tuple[str, ...]:
    """The ClusterIssuers that give certificates at once."""
    return tuple(one.addon.issuer for one in chosen(addons) if one.addon.issuer is not None)


def enforce_policies(addons: Addons) -> bool:
    """Whether NetworkPolicies hold with them."""
    return any(one.addon.enforces_policies for one in chosen(addons))


def serve_gateways(addons: Addons) -> bool:
    """Whether an ingress controller among the add-ons serves the Gateway API."""
    return any(getattr(one.settings, "gateway_api", False) for one in chosen(addons))


def node_ports(addons: Addons) -> Iterator[tuple[Location, str, int]]:
    """The NodePorts that they have, each with its place in the inventory, and with whose it is."""
    return (
        ((*one.place, key), f"the add-on {one.name} ({key})", getattr(one.settings, key))
        for one in chosen(addons)
        for key, setting in one.addon.settings.items()
        if setting.type == "node_port"
    )


def files(addons: Addons, kind: str = "_file") -> Iterator[tuple[str, str, Path]]:
    """The add-on, key and path of each file on the control machine whose type ends in `kind`. Instances take none."""
    return _values(addons, kind)


def secrets(addons: Addons) -> Iterator[tuple[Location, StoredPassword]]:
    """The sources of the secrets that add-ons take, each with its place in the inventory."""
    for name, key, sources in _values(addons, "secrets"):
        yield from ((("addons", name, key, secret), source) for secret, source in sources.items())


def _values(addons: Addons, kind: str) -> Iterator[tuple[str, str, Any]]:
    return (
        (name, key, value)
        for name, addon in known_addons().items()
        for key, setting in addon.settings.items()
        if setting.type.endswith(kind) and (value := getattr(getattr(addons, name), key, None)) is not None
    )


def located(addons: Addons, place: Callable[[Path], Path]) -> Addons:
    """The add-ons with `place` applied to the path of each file."""
    values: list[tuple[str, str, object]] = [(name, key, place(path)) for name, key, path in files(addons)]
    for name, key, sources in _values(addons, "secrets"):
        placed = {one: at.model_copy(update={"file": at.file and place(at.file)}) for one, at in sources.items()}
        values.append((name, key, placed))
    found: dict[str, Section] = {}
    for name, key, value in values:
        found[name] = found.get(name, getattr(addons, name)).model_copy(update={key: value})
    return addons.model_copy(update=found)


def misfits(addons: Addons, version: Version) -> Iterator[tuple[str, str]]:
    """Those that do not run on a version of Kubernetes, and on which they do."""
    named = {one.addon.name: one.addon.kubernetes for one in chosen(addons)}
    return ((name, str(fit)) for name, fit in named.items() if not fit.includes(version))
