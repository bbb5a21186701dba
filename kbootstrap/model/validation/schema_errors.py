"""Translation of pydantic validation errors into actionable messages."""

import re
from collections.abc import Iterable, Sequence
from difflib import get_close_matches
from typing import Any

from pydantic import ValidationError
from pydantic_core import ErrorDetails

from kbootstrap.errors import Problem
from kbootstrap.model.reference import schema
from kbootstrap.model.sections.daemon_configs import KUBE_PROXY, KUBELET, configurations
from kbootstrap.model.sections.settings import Tuning
from kbootstrap.model.values.fields import InvalidValue
from kbootstrap.model.values.units import unit_of
from kbootstrap.model.yaml.document import Document, Location, is_secret

_SYNONYMS = {
    "ip": "address",
    "ansible_host": "address",
    "role": "roles",
    "username": "user",
    "key": "identity_file",
    "key_file": "identity_file",
    "private_key": "identity_file",
    "bastion": "jump",
    "proxy_jump": "jump",
    "http_proxy": "http",
    "https_proxy": "https",
    "become": "sudo",
    "version": "kubernetes",
    "api_version": "apiVersion",
    "nodes": "hosts",
    "variables": "vars",
    "pod_cidr": "pods",
    "service_cidr": "services",
    "master": "control-plane",
    "controlplane": "control-plane",
    "node": "worker",
    "url": "repository",
    "repo": "repository",
    "repo_url": "repository",
    "repourl": "repository",
    "chart_ref": "chart",
    "chartname": "chart",
    "ca_validity": "ca_days",
    "certsans": "extra_sans",
    "cert_sans": "extra_sans",
    "sans": "extra_sans",
    "args": "extra_args",
    "flags": "extra_args",
    "env": "environment",
    "podsubnet": "pods",
    "pod_subnet": "pods",
    "servicesubnet": "services",
    "service_subnet": "services",
    "hostname": "ssh_address",
    "fqdn": "ssh_address",
    "drain_timeout": "drain_seconds",
    "serial": "batch",
    "max_unavailable": "batch",
    "retention": "keep",
}
"""What other tools call the same thing."""

_CONFIGS = {"kubelet": KUBELET, "kube_proxy": KUBE_PROXY}
_ELSEWHERE = {
    ("etcd", "version"): "it belongs at artifacts.versions.etcd",
    ("etcd", "datadir"): "name the disk at host.disks.etcd: see docs/how-to/disks.md",
    ("containerd", "root"): "name the disk at host.disks.containerd: see docs/how-to/disks.md",
    ("kubelet", "rootdir"): "name the disk at host.disks.kubelet: see docs/how-to/disks.md",
    ("containerd", "version"): "it belongs at artifacts.versions.containerd",
    ("flannel", "version"): "it belongs at artifacts.versions.flannel",
    ("kube_apiserver", "oidc"): "it belongs at authentication.issuers: see docs/how-to/oidc.md",
    ("oidc",): "it belongs at authentication.issuers: see docs/how-to/oidc.md",
    ("kube_scheduler", "config"): "put the file into `files`, and name it in extra_args, as the flag config",
    ("artifacts", "versions", "kubernetes"): "it belongs at cluster.kubernetes",
}
"""Hints for keys that users expect in a section, by location (lower case, without separators)."""

_MANY_PLACES = 3
_SHOWN_CHARACTERS = 60
_WANTED = {
    "model_type": "a mapping (key: value)",
    "model_attributes_type": "a mapping (key: value)",
    "dict_type": "a mapping (key: value)",
    "tuple_type": "a list",
    "string_type": "a string",
    "int_parsing": "an integer",
    "int_from_float": "an integer",
    "int_type": "an integer",
    "int_parsing_size": "a smaller integer",
    "float_parsing": "a number",
    "float_type": "a number",
    "finite_number": "a finite number",
    "bool_parsing": "true or false",
    "bool_type": "true or false",
    "path_type": "a path",
}
_BOUNDS = {
    "greater_than": ("more than", "gt"),
    "greater_than_equal": ("at least", "ge"),
    "less_than": ("less than", "lt"),
    "less_than_equal": ("at most", "le"),
}


def explain(error: ValidationError, document: Document) -> list[Problem]:
    """Convert a validation error to problems with source positions, in file order."""
    details = error.errors(include_url=False)
    renamed = {
        (*detail["loc"][:-1], better)
        for detail in details
        if detail["type"] == "extra_forbidden" and (better := _suggest_key(detail["loc"])) is not None
    }
    problems = []
    for detail in details:
        kind, location = detail["type"], [step for step in detail["loc"] if step != "[key]"]
        items_invalid = kind == "too_short" and detail["input"]  # pydantic counts only the valid items
        if not (items_invalid or (kind == "missing" and detail["loc"] in renamed)):
            of_key = kind == "extra_forbidden" or "[key]" in detail["loc"]
            problems.append(document.problem(location, *_describe_error(kind, location, detail), of_key=of_key))
    return sorted(dict.fromkeys(problems), key=lambda problem: (problem.line or 0, problem.column or 0))


def did_you_mean(word: str, known: Iterable[str], *, likeness: float = 0.6) -> str | None:
    """Return the known word that was probably meant, if any."""
    choices = list(known)
    if _SYNONYMS.get(word.lower()) in choices:
        return _SYNONYMS[word.lower()]
    folded = {choice.lower().replace("-", "_"): choice for choice in choices}
    close = get_close_matches(word.lower().replace("-", "_"), list(folded), n=1, cutoff=likeness)
    return folded[close[0]] if close else None


def _suggest_key(location: Location) -> str | None:
    """Return the valid key that an unknown key resembles; the match must be closer if that key is valid elsewhere."""
    key = str(location[-1])
    is_elsewhere = next(schema.paths_of(key), None) is not None
    return did_you_mean(key, schema.keys_at(location[:-1]), likeness=0.8 if is_elsewhere else 0.6)


def _folded(key: object) -> str:
    return re.sub("[-_]", "", str(key).lower())


def _special_hint(location: Location) -> str | None:
    """Return a hint for a setting that is not an inventory key but can be configured in another way."""
    section, key = tuple(map(str, location[:-1])), _folded(location[-1])
    if section and schema.is_override(section[:3]):
        section = section[2:]
    if len(section) == 1 and section[0] in _CONFIGS:
        known = {_folded(name): name for name in configurations()[_CONFIGS[section[0]]].children}
        if key in known:
            return f"it belongs at {section[0]}.config.{known[key]}"
    if key == "version" and section[:1] == ("addons",):
        return "versions belong under artifacts.versions"
    return _ELSEWHERE.get((*section, key))


def _describe_error(kind: str, location: Location, detail: ErrorDetails) -> tuple[str, str | None]:
    """Return the message and hint for a pydantic error."""
    context: dict[str, Any] = detail.get("ctx", {})
    if kind == "extra_forbidden":
        return "unknown key", _unknown_key_hint(location)
    if kind == "missing":
        return "required key is missing", schema.schema_at(location[:-1])["properties"][location[-1]].get("description")
    refused = context.get("error")
    if isinstance(refused, ValueError):
        return str(refused), refused.hint if isinstance(refused, InvalidValue) else None
    shown = "this" if is_secret(location) else _shown(detail["input"])
    wrong = _wrong_type(kind, detail["input"], shown, location) or _wrong_value(kind, shown, context, location)
    return wrong or (detail["msg"], None)


def _wrong_type(kind: str, written: object, shown: str, location: Location) -> tuple[str, str | None] | None:
    if kind not in _WANTED:
        return None
    hint = None
    if kind == "tuple_type" and isinstance(written, str):
        hint = f"write [{written}]"
    elif written is None:
        hint = "remove the key, or give it a value"
    elif kind.startswith(("int_", "float_")) and (unit := unit_of(str(location[-1]))):
        hint = unit.hint
    return f"expected {_WANTED[kind]}, not {shown}", hint


def _wrong_value(kind: str, shown: str, context: dict[str, Any], location: Location) -> tuple[str, str | None] | None:
    if kind in ("literal_error", "enum"):
        choices = re.findall(r"'([^']*)'", context["expected"])
        better = did_you_mean(shown.strip("'"), choices)
        return f"{shown} is not {_either(choices)}", _special_hint(location) or (better and f"did you mean {better!r}?")
    if kind in _BOUNDS:
        words, key = _BOUNDS[kind]
        return f"{shown} must be {words} {context[key]}", None
    if kind == "too_short":
        return f"there must be at least {context['min_length']} item(s)", None
    if kind == "string_pattern_mismatch":
        usual = schema.schema_at(location).get("default")
        if "environment" in location:
            return f"{shown} is not a variable name", "letters, digits and '_', such as GOGC"
        hint = f"such as {usual}" if usual else f"it must match {context['pattern']}"
        return f"{shown} is not in the expected format", hint
    return None


def _unknown_key_hint(location: Location) -> str | None:
    if special := _special_hint(location):
        return special
    if better := _suggest_key(location):
        return f"did you mean {better!r}?"
    if location[0] in ("groups", "hosts") and ".".join(map(str, location[2:])) in Tuning.model_fields:
        return "it applies to the whole cluster: set it at the top level"
    if elsewhere := list(schema.paths_of(str(location[-1]))):
        return f"it belongs at {_either(elsewhere[:_MANY_PLACES])}"
    known = schema.keys_at(location[:-1])
    return f"valid keys: {', '.join(known)}" if known else None


def _shown(written: object) -> str:
    if isinstance(written, dict):
        return "a mapping"
    if isinstance(written, list | tuple):
        return "a list"
    if written is None:
        return "nothing"
    text = repr(str(written))
    return text if len(text) <= _SHOWN_CHARACTERS else f"{text[:_SHOWN_CHARACTERS]}…"


def _either(choices: Sequence[str]) -> str:
    return choices[0] if len(choices) == 1 else f"{', '.join(choices[:-1])} or {choices[-1]}"
