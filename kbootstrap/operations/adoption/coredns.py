"""Translate CoreDNS's Corefile and Deployment into the inventory's `dns` section."""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import Any, get_args

from kbootstrap.components.cluster.core_addons import DNS_REPLICAS
from kbootstrap.components.cluster.corefile import corefile
from kbootstrap.model.sections.dns import PORT, Dns, Plugin, Resources, server_address
from kbootstrap.operations.adoption.findings import Draft

Server = dict[str, list[str]]
"""The arguments of each directive, by plugin."""

_SETTING = "coredns:Corefile"
_OWN_PLUGINS = {"health", "ready", "prometheus", "reload"}
"""The pods' probes and ports depend on kbootstrap's directives."""
_STUB_PLUGINS = {"forward", "errors", "cache", "loop", "log", "loadbalance", *_OWN_PLUGINS}
_WORD = re.compile(r'"(?:\\.|[^"\\])*"|#.*|\S+')
_NEEDS_POD = re.compile(r"(^|\s)/(?!etc/(resolv\.conf|hosts)(\s|$))|\{[$%]")
"""Matches a file or an environment variable, which kbootstrap's pods would lack."""


def parse_corefile(text: str) -> dict[str, Server]:
    """Return the servers by zone, which has its port only if that is not 53. Comments and indentation are dropped."""
    servers: dict[str, Server] = {}
    for head, *body in _blocks(text.splitlines()):
        server: Server = {}
        for first, *rest in _blocks(body[:-1]):
            name, _, arguments = first.partition(" ")
            server.setdefault(name, []).append("\n".join((arguments, *rest)))
        for zone in head.removesuffix("{").replace(",", " ").split() if body else (head,):
            servers[zone.removeprefix("dns://").removesuffix(f":{PORT}")] = server
    return servers


def _blocks(lines: list[str]) -> Iterator[list[str]]:
    """Yield the lines of each outermost statement, with those in its braces."""
    block, depth = [], 0
    for line in lines:
        words = [word for word in _WORD.findall(line) if not word.startswith("#")]
        block += [" ".join(words)] if words else []
        depth += words.count("{") - words.count("}")
        if block and depth <= 0:
            yield block
            block = []
    yield from [block] if block else ()


def dns_section(draft: Draft) -> dict[str, Any]:
    """Return the section; what it cannot express is an obstacle."""
    spec = draft.found.objects.named.get("Deployment/coredns", {}).get("spec", {})
    section: dict[str, Any] = {"port": PORT, **({} if _SETTING in draft.discarded else _corefile(draft))}
    if spec.get("replicas") not in (None, 0, DNS_REPLICAS) and "coredns:replicas" not in draft.discarded:
        section["replicas"] = spec["replicas"]
    resources = draft.found.objects.container("Deployment/coredns").get("resources")
    if resources and resources != Resources().with_defaults(cpu="100m"):
        section["resources"] = resources
    return section


def _corefile(draft: Draft) -> dict[str, Any]:
    servers = parse_corefile(draft.found.objects.data("coredns").get("Corefile", ""))
    if "kubernetes" not in (root := servers.pop(".", {})):
        draft.refuse("the Corefile has no server `.:53` with the plugin kubernetes", _SETTING)
        return {}
    stubs = {zone: _forwarders(server.get("forward", [])) for zone, server in servers.items()}
    for zone, server in servers.items():
        if not (stubs[zone] and server.keys() <= _STUB_PLUGINS and re.fullmatch(r"[\w.-]+", zone)):
            draft.refuse(f"the Corefile has `{zone}`, which does more than forward a zone", _SETTING)
            del stubs[zone]
    plugins = _plugins(draft, root)
    if upstream := _forwarders(plugins.get("forward") or []):
        del plugins["forward"]
    section = {"upstream_servers": upstream, "stub_zones": stubs, "plugins": plugins}
    return {key: value for key, value in section.items() if value}


def _plugins(draft: Draft, root: Server) -> dict[str, Any]:
    """Return the plugins that differ from kbootstrap's, without those that the user's own keys replace."""
    settings = draft.cluster.settings
    plain = replace(draft.cluster, settings=settings.model_copy(update={"dns": Dns()}))
    default = parse_corefile(corefile(plain, with_former_port=False))["."]
    written = {"hosts": settings.dns.records, "forward": settings.dns.upstream_servers}
    plugins = {}
    for name in sorted({*root, *default} - _OWN_PLUGINS - settings.dns.plugins.keys()):
        if name not in get_args(Plugin) or any(map(_NEEDS_POD.search, root.get(name, ()))):
            draft.refuse(f"the Corefile has `{name}`, which needs more than kbootstrap's pods have", _SETTING)
        elif root.get(name) != default.get(name) and not written.get(name):
            plugins[name] = True if root.get(name) == [""] else root.get(name, False)
    return plugins


def _forwarders(directives: list[str]) -> list[str]:
    """Return the name servers if `forward` has only their addresses; else none."""
    match = re.fullmatch(r"\. ([^{\n]+)(\{\nmax_concurrent 1000\n\})?", "\n".join(directives))
    try:
        return [server for server in match[1].split() if server_address(server)] if match else []
    except ValueError:
        return []
