"""External formats: JSON output, stored JSON, the variables of users' templates and the Python API of the lab.

Users' scripts depend on every name in these golden files. Add names freely, but never remove or change one: after
renaming a class or an attribute, keep its external name in `kbootstrap/formats.py`.
"""

import inspect
import json
import pkgutil
from collections.abc import Iterator
from dataclasses import fields, is_dataclass, replace
from enum import Enum
from functools import reduce
from pathlib import Path
from types import UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints

import pytest
from pydantic import BaseModel

import kbootstrap
from kbootstrap.artifacts.bundles.contents import BundleManifest
from kbootstrap.backups.archives.manifest import Listing
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Event
from kbootstrap.formats import JSON_FIELDS, TEMPLATE_ALIASES, TYPE_NAMES, json_fields, type_name
from kbootstrap.lab.lab import _State
from kbootstrap.model.cluster import PasswordSource, Ssh, Taint
from kbootstrap.records.restore_record import RestoreRecord
from kbootstrap.render.renderer import render_text
from tests.support import preflight_facts
from tests.support.golden.json_outputs import OUTPUTS

FILES = Path(__file__).parent / "json"
STORED_MODELS = (BundleManifest, Listing, RestoreRecord, _State)
"""Pydantic models that are stored as they are: the manifests of bundles and backups, a restore's and a lab's state."""
LAB_API = (
    "lab:Lab",
    "lab:HostStatus",
    "spec:standard",
    "spec:read",
    "spec:LabSpec",
    "spec:HostSpec",
    "spec:Hardware",
    "spec:Options",
)


def compare(name: str, text: str, *, update: bool) -> None:
    if update:
        (FILES / name).write_text(text)
    assert text == (FILES / name).read_text(), "keep released names (kbootstrap/formats.py); else --update-golden"


def resolve(path: str) -> Any:
    return pkgutil.resolve_name(f"kbootstrap.{path}")


def field_types(cls: type) -> dict[str, Any]:
    """Return the annotation of each JSON key of a class."""
    if issubclass(cls, BaseModel) and cls not in map(resolve, JSON_FIELDS):
        return {field.alias or name: field.annotation for name, field in cls.model_fields.items()}
    return {key: reduce(attribute_type, name.split("."), cls) for key, name in json_fields(cls).items()}


def attribute_type(cls, name):
    return get_type_hints(cls).get(name) or get_type_hints(getattr(cls, name).fget)["return"]


def describe(hint: Any, formats: set[str]) -> str:
    """Describe a type without the names of internal classes, and add the objects in it to `formats`."""
    origin, arguments = get_origin(hint), [one for one in get_args(hint) if one is not ...]
    if origin is Annotated:
        return describe(arguments[0], formats)
    if origin is Literal:
        return " | ".join(map(json.dumps, arguments))
    if origin in (Union, UnionType):
        return " | ".join(describe(one, formats) for one in arguments)
    if origin:
        inner = ": " if hasattr(origin, "items") else ", "
        return f"[{inner.join(describe(one, formats) for one in arguments)}]"
    if issubclass(hint, Enum):
        return " | ".join(json.dumps(member.value) for member in hint)
    if is_dataclass(hint) or issubclass(hint, BaseModel):
        types = field_types(hint)
        title = "{" + " ".join([*types][:3]) + "}"
        formats.add("".join((f"{title}\n", *(f"  {key}: {describe(one, formats)}\n" for key, one in types.items()))))
        return title
    return str(hint.__name__).replace("NoneType", "null")


def test_keys_and_types_of_all_formats(update_golden: bool) -> None:
    formats: set[str] = set()
    for cls in (*map(resolve, JSON_FIELDS), *STORED_MODELS):
        describe(cls, formats)
    compare("formats.txt", "".join(sorted(formats)), update=update_golden)


@pytest.mark.parametrize("name", OUTPUTS)
def test_output(name: str, update_golden: bool) -> None:
    values = (json.dumps(json.loads(line), indent=1) for line in OUTPUTS[name]().splitlines())
    compare(f"{name}.json.txt", "\n".join(values) + "\n", update=update_golden)


def subclasses(cls: type) -> Iterator[type]:
    yield cls
    for subclass in cls.__subclasses__():
        yield from subclasses(subclass)


def test_events_and_errors_keep_their_names() -> None:
    for module in pkgutil.walk_packages(kbootstrap.__path__, "kbootstrap."):
        if not module.name.endswith("__main__") and ".suites." not in module.name:
            pkgutil.resolve_name(module.name)
    names = set(map(type_name, (*get_args(Event), *subclasses(KbootstrapError))))
    assert set((FILES / "released-types.txt").read_text().split()) - names == set()


@pytest.mark.parametrize("path", [*TEMPLATE_ALIASES, *TYPE_NAMES])
def test_aliases_belong_to_existing_classes(path: str) -> None:
    assert inspect.isclass(resolve(path))


def test_template_variables(update_golden: bool) -> None:
    cluster = preflight_facts.cluster()
    host = replace(
        cluster.hosts[0],
        ssh=Ssh(sudo_password=PasswordSource()),
        taints=(Taint("gpu", "yes", "NoSchedule"),),
        variables={"rack": "r1"},
    )
    text = render_text((FILES / "variables.j2").read_text(), "variables.j2", cluster=cluster, host=host)
    compare("variables.txt", text.decode(), update=update_golden)


def parameters(function: Any) -> str:
    signature = inspect.signature(function)
    bare = [
        one.replace(annotation=one.empty, default=one.empty if one.default is one.empty else ...)
        for one in signature.parameters.values()
    ]
    return str(inspect.Signature(bare)).replace("Ellipsis", "...")


def api_lines(path: str) -> Iterator[str]:
    subject = resolve(f"lab.{path}")
    if is_dataclass(subject):
        yield f"{path}: {' '.join(field.name for field in fields(subject))}"
    elif inspect.isclass(subject) and issubclass(subject, BaseModel):
        yield f"{path}: {' '.join(subject.model_fields)}"
    else:
        yield path + parameters(subject)
    for name, member in sorted(vars(subject).items()):
        if name.startswith("_"):
            continue
        if isinstance(member, property):
            yield f"{path}.{name}"
        elif inspect.isroutine(member):
            yield f"{path}.{name}{parameters(getattr(subject, name))}"


def test_python_api_of_the_lab(update_golden: bool) -> None:
    compare("lab-api.txt", "".join(f"{line}\n" for path in LAB_API for line in api_lines(path)), update=update_golden)
