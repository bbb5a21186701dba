"""Translate a node's registry mirrors, from hosts.toml files or containerd's configuration."""

from collections.abc import Mapping
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.node.registries import CERTS, TOML
from kbootstrap.layouts.setup import toml_mapping
from kbootstrap.model.cluster import Host
from kbootstrap.model.registry_servers import has_api_path, registry_servers
from kbootstrap.model.sections.registries import DEFAULT_ENTRY
from kbootstrap.operations.adoption.findings import Draft

_MIRROR_KEYS = {"capabilities", "skip_verify", "ca", "override_path"}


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
