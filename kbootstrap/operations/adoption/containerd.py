"""Translate a node's containerd: runtimes and registries become inventory keys, and all other settings a drop-in."""

import json
from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath
from typing import Any

from pydantic import ValidationError

from kbootstrap.components.node.cni_plugins import CNI_BIN
from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.drop_ins import PATTERN
from kbootstrap.components.node.registries import CERTS, TOML
from kbootstrap.grouping import grouped
from kbootstrap.layouts.setup import toml_mapping
from kbootstrap.masking.text import mask
from kbootstrap.model.cluster import Host
from kbootstrap.model.registry_servers import has_api_path, registry_servers
from kbootstrap.model.sections.registries import DEFAULT_ENTRY
from kbootstrap.model.sections.runtimes import RUNC, RUNC_SHIM
from kbootstrap.model.sections.settings import Containerd
from kbootstrap.operations.adoption.findings import Draft
from kbootstrap.operations.adoption.obstacles import EXPRESS, RESET

DROP_IN = PATTERN.replace("*", "00-adopted")

Key = tuple[str, ...]
Settings = dict[Key, Any]

_IMAGES, _CRI = (("plugins", f"io.containerd.cri.v1.{name}") for name in ("images", "runtime"))
_RUNTIMES = (*_CRI, "containerd", "runtimes")
_REGISTRY = (*_IMAGES, "registry")
_RUNC_BINARY = (*_RUNTIMES, RUNC, "options", "BinaryName")
_OF_CONTAINERS: Settings = {
    ("root",): "/var/lib/containerd",
    ("state",): "/run/containerd",
    (*_IMAGES, "snapshotter"): "overlayfs",
    (*_RUNTIMES, RUNC, "options", "SystemdCgroup"): True,
}
"""What kbootstrap relies on, and cannot change under running containers."""
_OF_NETWORK: Settings = {
    (*_CRI, "cni", "conf_dir"): str(CNI_CONFIG),
    (*_CRI, "cni", "bin_dir"): str(CNI_BIN),
    (*_CRI, "cni", "bin_dirs"): [str(CNI_BIN)],
}
_REPLACED = (
    *(("version",), ("imports",), (*_IMAGES, "pinned_images", "sandbox"), (*_REGISTRY, "config_path")),
    *((*_REGISTRY, "mirrors"), *_OF_CONTAINERS, *_OF_NETWORK),
)


_MIRROR_KEYS = {"capabilities", "skip_verify", "ca", "override_path"}


def containerd_sections(draft: Draft, host: Host) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return a node's `containerd` section, and its drop-in as `host.files`."""
    setup = draft.found.setups[host.name]
    runtimes = {node["metadata"]["name"]: node["status"]["nodeInfo"] for node in draft.found.objects.nodes}
    if not runtimes.get(host.name, {}).get("containerRuntimeVersion", "containerd:").startswith("containerd:"):
        return {}, {}  # that is an obstacle of its own
    if not setup.containerd:
        what = "containerd's configuration cannot be parsed"
        draft.refuse(what, "containerd:config", host.name, "on the host, `containerd config dump` shows why")
    effective = dict(_leaves(setup.containerd))
    for key, wanted in {**_OF_CONTAINERS, **_OF_NETWORK}.items():
        if effective.get(key, "") not in (wanted, "", []):
            setting, remedy = (f"containerd:{key[-1]}", EXPRESS) if key in _OF_NETWORK else ("", RESET)
            what = f"containerd has {key[-1]} = {_toml(effective[key])}, and would get {_toml(wanted)}"
            draft.refuse(what, setting, host.name, remedy)
    kept = {
        key: value
        for key, value in effective.items()
        if not any(f"containerd:{part}" in draft.discarded for part in key)
    }
    custom = _custom(kept, dict(_leaves(toml_mapping(setup.sections.get("containerd-defaults", "")))))
    mirrors = {key[0]: urls for key, urls in _below(kept, (*_REGISTRY, "mirrors")).items()}
    section = {
        "registries": registries(draft, host, mirrors, effective.get((*_REGISTRY, "config_path"), "")),
        "restrict_oom_score_adj": custom.pop((*_CRI, "restrict_oom_score_adj"), None),
        **_take_runtimes(draft, host, custom),
    }
    section = {key: value for key, value in section.items() if value}
    if not custom:
        return section, {}
    text = _format({("version",): 3, **custom})
    if mask(text) == text and not _below(custom, _REGISTRY):
        return section, {DROP_IN: {"content": text}}
    return section, {DROP_IN: {"source": draft.copy(host, "containerd", DROP_IN, text, secret=True), "secret": True}}


def _custom(effective: Settings, defaults: Settings) -> Settings:
    """Return the settings that differ from containerd's defaults, and that kbootstrap's file does not replace."""
    return {
        key: value
        for key, value in effective.items()
        if value != defaults.get(key)
        and (value or key in defaults or key[-1] == "SystemdCgroup")
        and not any(key[: len(own)] == own for own in _REPLACED)
        and not (key == _RUNC_BINARY and PurePosixPath(value).name in (RUNC, ""))
    }


def _take_runtimes(draft: Draft, host: Host, custom: Settings) -> dict[str, Any]:
    """Move the runtimes that the inventory can express out of `custom`. Their RuntimeClasses remain the user's."""
    runtimes, written = {}, draft.cluster.settings_for(host).containerd
    for name in sorted({key[0] for key in _below(custom, _RUNTIMES)} - {RUNC}):
        table = _below(custom, (*_RUNTIMES, name))
        if runtime := _runtime(name, table):
            runtimes[name] = runtime
        for key in table if runtime or name in written.runtimes else ():
            del custom[*_RUNTIMES, name, *key]
    default = (*_CRI, "containerd", "default_runtime_name")
    if f"containerd:{custom.get(default)}" in draft.discarded or "default_runtime" in written.model_fields_set:
        custom.pop(default, None)
    return {"runtimes": runtimes, "default_runtime": custom.pop(default) if custom.get(default) in runtimes else None}


def _runtime(name: str, table: Settings) -> dict[str, Any] | None:
    config = {key[0]: value for key, value in table.items() if not key[1:]}
    options = {key[0]: value for key, value in _below(table, ("options",)).items() if not key[1:]}
    is_flat, kind = len(config) + len(options) == len(table), config.pop("runtime_type", "")
    binary = options.pop("BinaryName", None) if kind == RUNC_SHIM else config.pop("runtime_path", None)
    parts = {"type": kind, "binary": binary, "options": options, "config": config}
    runtime = {key: value for key, value in parts.items() if value} | {"runtime_class": False}
    try:
        Containerd.model_validate({"runtimes": {name: runtime}})
    except ValidationError:
        return None
    return runtime if is_flat and kind and (binary or kind != RUNC_SHIM) else None


def _leaves(table: Mapping[str, Any], path: Key = ()) -> Iterator[tuple[Key, Any]]:
    for key, value in table.items():
        yield from _leaves(value, (*path, key)) if isinstance(value, dict) else [((*path, key), value)]


def _below(settings: Settings, path: Key) -> Settings:
    return {key[len(path) :]: value for key, value in settings.items() if key[: len(path)] == path}


def to_toml(config: Mapping[str, Any]) -> str:
    """Format a configuration."""
    return _format(dict(_leaves(config)))


def _format(settings: Settings) -> str:
    def name(key: str) -> str:
        return key if key.isascii() and key.isidentifier() else _toml(key)

    lines = []
    for table, keys in sorted(grouped(settings, lambda key: key[:-1]).items()):
        lines += [f"[{'.'.join(map(name, table))}]"] if table else []
        lines += (f"{name(key[-1])} = {_toml(settings[key])}" for key in keys)
    return "".join(f"{line}\n" for line in lines)


def _toml(value: object) -> str:
    if isinstance(value, dict):
        return "{" + ", ".join(f"{_toml(key)} = {_toml(item)}" for key, item in value.items()) + "}"
    if isinstance(value, list):
        return f"[{', '.join(map(_toml, value))}]"
    return json.dumps(value, ensure_ascii=False, default=str)


def registries(draft: Draft, host: Host, inline: Mapping[str, list[str]], config_path: str) -> dict[str, Any]:
    """Return `containerd.registries`. A directory of certs.d that it cannot express stays in effect on the host."""
    setup = draft.found.setups[host.name]
    entries: dict[str, Any] = {
        DEFAULT_ENTRY if name == "*" else name: {"mirrors": urls} for name, urls in inline.items()
    }
    used = [PurePosixPath(path) for path in (config_path or str(CERTS)).split(":")]
    # An earlier release saved only the names.
    for directory in dict.fromkeys(CERTS / path for path in setup.lines("registries")):
        name = directory.name
        if name in entries or f"containerd:{name}" in draft.discarded:
            continue
        if directory.parent in used and (entry := _entry(draft, host, directory)):
            entries[name] = entry
        elif directory.parent == CERTS:
            draft.unmanaged.append((host.name, str(directory)))
        else:
            what = f"containerd has settings for the registry {name} in {directory.parent}, and would read {CERTS}"
            draft.refuse(what, f"containerd:{name}", host.name, "copy them there, if you need them")
    return entries


def _entry(draft: Draft, host: Host, directory: PurePosixPath) -> dict[str, Any] | None:
    """Return the entry for a hosts.toml whose mirrors all have the same TLS settings, and no credentials."""
    setup, name = draft.found.setups[host.name], directory.name
    config = toml_mapping(setup.file("containerd", directory / TOML) or "")
    mirrors, server = config.pop("host", None), config.pop("server", "")
    upstreams = ("", f"https://{name}", registry_servers(name, {})[-1].address)
    if config or server not in upstreams or not (mirrors and isinstance(mirrors, dict)):
        return None
    if not all(_is_plain(url, options) for url, options in mirrors.items()):
        return None
    (insecure, ca), *others = {(bool(options.get("skip_verify")), options.get("ca")) for options in mirrors.values()}
    pem = setup.file("containerd", directory / ca) if ca else ""
    if others or pem is None:
        return None
    entry: dict[str, Any] = {"mirrors": list(mirrors), **({"insecure": True} if insecure else {})}
    return entry | ({"ca_file": draft.copy(host, "containerd", f"{name}.crt", pem)} if pem else {})


def _is_plain(url: str, options: object) -> bool:
    """Whether kbootstrap's hosts.toml would use a mirror in the same way. It trusts each one to resolve tags."""
    return (
        isinstance(options, dict)
        and options.keys() <= _MIRROR_KEYS
        and isinstance(options.get("ca", ""), str)
        and all(capability in str(options.get("capabilities", capability)) for capability in ("pull", "resolve"))
        and bool(options.get("override_path")) == has_api_path(url)
    )
