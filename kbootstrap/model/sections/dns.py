"""The inventory's `dns` section: what CoreDNS resolves besides the cluster's own names, and its size."""

import re
from ipaddress import ip_address
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, BeforeValidator, Field, WithJsonSchema, model_validator

from kbootstrap.model.sections.tenants import ContainerResource
from kbootstrap.model.values.families import IpAddress
from kbootstrap.model.values.fields import InvalidValue, dns_name
from kbootstrap.model.values.quantities import Quantity, parse_quantity
from kbootstrap.model.values.section import Section

PORT = 53
FORMER_PORT = 1053
"""The port of CoreDNS's pods in clusters that kbootstrap 0.5 or earlier installed."""
MAX_SERVERS = 15
"""The limit of CoreDNS's `forward`."""

_SERVER = re.compile(r"(?P<v4>[^:]+):(?P<port4>\d{1,5})|\[(?P<v6>.+)\]:(?P<port6>\d{1,5})")

Plugin = Literal[
    "acl", "any", "autopath", "bufsize", "cache", "cancel", "chaos", "debug", "dns64", "dnstap", "errors", "forward",
    "grpc", "header", "hosts", "k8s_external", "kubernetes", "loadbalance", "local", "log", "loop", "metadata",
    "minimal", "multisocket", "nsid", "rewrite", "template", "trace", "transfer", "whoami",
]  # fmt: skip
"""The plugins of CoreDNS that need no files, and leave the pods' ports and probes alone."""


def _name(text: str) -> str:
    """Validate a name or a zone, and return it in lower case without a final dot."""
    if text.startswith("*"):
        raise InvalidValue(f"{text!r} is a wildcard", "use the plugin `template`: see `kbootstrap manual network dns`")
    if text == ".":
        raise InvalidValue("the root zone is no stub zone", "list its servers in dns.upstream_servers")
    return dns_name(text.lower().removesuffix("."))


def _address(text: str) -> str:
    try:
        return str(ip_address(text.replace("%", " ")))  # a zone could be any text
    except ValueError:
        hint = "for an alias, use the plugin `rewrite`: see `kbootstrap manual network dns`"
        raise InvalidValue(f"{text!r} is not an IP address", hint) from None


def server_address(text: str) -> IpAddress:
    """Return the address of a name server that is written as ADDRESS or ADDRESS:PORT. Raises ValueError."""
    match = _SERVER.fullmatch(text)
    if "%" in text or (match and not 0 < int(match["port4"] or match["port6"]) < 2**16):
        raise ValueError(text)
    return ip_address(match["v4"] or match["v6"] if match else text)


def _server(text: str) -> str:
    try:
        address = server_address(text)
    except ValueError:
        hint = "such as 10.0.0.53, 10.0.0.53:5353 or '[fd00::53]:5353'; for TLS, set dns.plugins.forward"
        raise InvalidValue(f"{text!r} is not the IP address of a name server", hint) from None
    if address.is_loopback or address.is_unspecified:
        raise InvalidValue(f"CoreDNS would query itself at {address}", "use an address that pods can reach")
    return text


def _as_list(written: object) -> object:
    """Accept one value, or several that are separated by commas or spaces, in place of a list."""
    return written.replace(",", " ").split() if isinstance(written, str) else written


def _directives(written: object) -> object:
    """Accept one directive in place of a list; `true` is one without arguments, and `false` none."""
    if str(written).lower() in ("true", "false") or written is None:
        return () if str(written).lower() == "false" else ("",)
    return (written,) if isinstance(written, str) else written


def _arguments(text: str) -> str:
    """Validate what follows a plugin's name in a Corefile: one line, or a line and a block in braces."""
    depth, lines = 0, text.strip().splitlines()
    for number, line in enumerate(lines, 1):
        words = re.sub(r'"(\\.|[^"\\])*"|(^|\s)#.*', " ", line).split()
        depth += words.count("{") - words.count("}")
        is_last = number == len(lines)
        if depth < 0 or (depth == 0) != is_last or '"' in "".join(words) or (number == 1 and "}" in words):
            hint = (
                "write one line, or `ARGUMENTS {`, the options and `}` on lines of their own; list several directives"
            )
            raise InvalidValue("this is not one directive of a Corefile", hint)
    return text.strip()


_ONE_OR_MORE = WithJsonSchema({"type": ["string", "array"], "items": {"type": "string"}})
Name = Annotated[str, AfterValidator(_name)]
Addresses = Annotated[
    tuple[Annotated[str, AfterValidator(_address)], ...], Field(min_length=1), BeforeValidator(_as_list), _ONE_OR_MORE
]
Servers = Annotated[
    tuple[Annotated[str, AfterValidator(_server)], ...],
    Field(min_length=1, max_length=MAX_SERVERS),
    BeforeValidator(_as_list),
    _ONE_OR_MORE,
]
Directives = Annotated[
    tuple[Annotated[str, AfterValidator(_arguments)], ...],
    BeforeValidator(_directives),
    WithJsonSchema({"type": ["string", "number", "boolean", "null", "array"], "items": {"type": "string"}}),
]


class Resources(Section):
    """The `resources` of each CoreDNS pod."""

    requests: dict[ContainerResource, Quantity] = Field({}, description="default: cpu: 100m, memory: 70Mi")
    limits: dict[ContainerResource, Quantity] = Field({}, description="default: memory: 170Mi")

    def with_defaults(self, cpu: str) -> dict[str, dict[ContainerResource, str]]:
        """Return the resources with kubeadm's defaults, as far as no request then exceeds its limit."""
        requests: dict[ContainerResource, str] = {"cpu": cpu, "memory": "70Mi", **self.requests}
        limits: dict[ContainerResource, str] = {"memory": "170Mi", **self.limits}
        for name in limits.keys() & requests.keys():
            if parse_quantity(requests[name]) > parse_quantity(limits[name]):
                requests[name] = limits[name] = self.limits.get(name, requests[name])
        return {"requests": requests, "limits": limits}

    @model_validator(mode="after")
    def _reject_large_requests(self) -> Self:
        for name in sorted(self.limits.keys() & self.requests.keys()):
            if parse_quantity(self.requests[name]) > parse_quantity(self.limits[name]):
                raise InvalidValue(f"the request for {name} exceeds its limit", "the API would reject the pods")
        return self


class Dns(Section):
    """CoreDNS, the name server of pods."""

    records: dict[Name, Addresses] = Field({}, description="addresses by name, as in /etc/hosts")
    stub_zones: dict[Name, Servers] = Field({}, description="name servers by the zone that they answer for")
    upstream_servers: Servers | None = Field(None, description="name servers for all other names; default: the nodes'")
    plugins: dict[Plugin, Directives] = Field(
        {}, description="Corefile directives by plugin, which replace kbootstrap's; false removes one"
    )
    replicas: Annotated[int, Field(ge=1, le=1000)] | None = Field(
        None, description="pods of the Deployment; default: 2, or 1 with one node"
    )
    resources: Resources = Resources()
    port: Annotated[int, WithJsonSchema({"enum": [PORT, FORMER_PORT]})] | None = Field(
        None,
        description=f"the pods' port, as NetworkPolicies see it; default: {PORT}, once no policy needs {FORMER_PORT}",
    )

    @model_validator(mode="after")
    def _reject_conflicts(self) -> Self:
        if self.port not in (None, PORT, FORMER_PORT):
            raise InvalidValue(f"the port is {PORT} or {FORMER_PORT}", "clients always use port 53 of the Service")
        for plugin, key in (("hosts", "records"), ("forward", "upstream_servers")):
            if plugin in self.plugins and getattr(self, key):
                raise InvalidValue(f"plugins.{plugin} would replace {key}", "keep one of the two")
        if self.plugins.get("kubernetes") == ():
            raise InvalidValue("without the plugin kubernetes, no Service has a name", "remove the key")
        return self
