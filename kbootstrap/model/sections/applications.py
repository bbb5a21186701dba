"""The inventory sections for applications that the load balancers expose."""

import re
from pathlib import Path
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, BeforeValidator, Field, WithJsonSchema, model_validator

from kbootstrap.model.values.fields import ClientCidr, DnsLabel, InvalidValue, Port, ScalarText, dns_name
from kbootstrap.model.values.section import Section
from kbootstrap.model.values.units import short_size

HTTP_PORT = 80
HTTPS_PORT = 443

_BODY_SIZE = r"^\d+[kmg]?$"
_HEADER = re.compile(r"[A-Za-z][A-Za-z0-9-]*")
_SOLVER = re.compile(r"([a-z0-9]([a-z0-9.-]*[a-z0-9])?):(\d{1,5})")


def server_name(text: str) -> str:
    """Validate a server name; a leading `*.` matches any one label."""
    dns_name(text.removeprefix("*."))
    return text


def header_name(text: str) -> str:
    """Validate an HTTP header name."""
    if _HEADER.fullmatch(text) is None:
        raise InvalidValue(f"{text!r} is not a header name", "letters, digits and '-', such as X-Frame-Options")
    return text


def header_value(text: str) -> str:
    """Validate a single-line header value. Reject characters that would expand Nginx variables or end its quoting."""
    if not text.isprintable() or any(char in text for char in "\\$"):
        raise InvalidValue(f"{text!r} is not a valid header value", "printable, without '$' and '\\'")
    return text


def host_and_port(text: str) -> str:
    """Validate a `host:port` address."""
    match = _SOLVER.fullmatch(text)
    if match is None or not 1 <= int(match[3]) <= 65535:
        raise InvalidValue(f"{text!r} is not a host and port", "write host:port, such as 198.18.0.5:8080")
    return text


def _nginx_size(written: object) -> object:
    size = short_size(written)
    return size.lower() if isinstance(size, str) else size


ServerName = Annotated[str, AfterValidator(server_name)]
HeaderName = Annotated[str, AfterValidator(header_name)]
HeaderValue = Annotated[ScalarText, AfterValidator(header_value)]
BodySize = Annotated[
    str,
    Field(pattern=_BODY_SIZE),
    BeforeValidator(_nginx_size),
    WithJsonSchema({"type": "string", "pattern": _BODY_SIZE}),
]


class IngressController(Section):
    """An ingress controller that you run in the cluster on its own NodePort, cluster-wide or per namespace."""

    node_port: Port = Field(description="NodePort of its Service, within network.node_ports")
    protocol: Literal["http", "https"] = Field("http", description="protocol on node_port")
    tls_node_port: Port | None = Field(None, description="TLS NodePort if node_port is http; needed for protocol tls")

    @property
    def takes_tls(self) -> Port | None:
        """The NodePort on which the controller terminates TLS with its own certificates, or None."""
        return self.node_port if self.protocol == "https" else self.tls_node_port


class Application(Section):
    """An application exposed on the load balancers' virtual IPs, and its backend in the cluster."""

    protocol: Literal["https", "http", "tls", "tcp"] = Field(
        "https", description="client-facing protocol; tls: the application or its ingress controller terminates TLS"
    )
    server_names: tuple[ServerName, ...] = Field((), description="hostnames to serve; *.NAME matches any label")
    certificate: Path | None = Field(None, description="PEM file on the control machine: leaf, then intermediates")
    key: Path | None = Field(None, description="PEM file on the control machine, readable only by you")
    port: Port | None = Field(None, description="client-facing port; tcp only")
    node_port: Port | None = Field(None, description="NodePort of its Service, within network.node_ports")
    ingress: DnsLabel | None = Field(
        None, description="instead of node_port: the add-on traefik or traefik-NAME, or a name in ingress_controllers"
    )
    backend: Literal["http", "https"] = Field("http", description="protocol on node_port")
    redirect: bool = Field(True, description="redirect http to https")
    websockets: bool = Field(True, description="allow WebSocket upgrades")
    body_size: BodySize = Field("10m", description="maximum request size, in Nginx syntax; 0: unlimited")
    timeout_seconds: Annotated[int, Field(ge=1)] = Field(
        60, description="idle timeout for requests, WebSockets and tcp connections"
    )
    allowed_sources: tuple[ClientCidr, ...] = Field((), description="client addresses or CIDRs to allow; default: all")
    headers: dict[HeaderName, HeaderValue] = Field({}, description="response headers; an empty value removes a default")
    acme_solver: Annotated[str, AfterValidator(host_and_port)] | None = Field(
        None, description="host:port that serves /.well-known/acme-challenge/ for port 80"
    )

    @model_validator(mode="after")
    def _validate_protocol(self) -> Self:
        needed, forbidden = {
            "https": (("server_names", "certificate", "key"), ("port",)),
            "http": (("server_names",), ("port", "certificate", "key")),
            "tls": (("server_names",), ("port", "certificate", "key", "headers")),
            "tcp": (("port",), ("server_names", "certificate", "key", "ingress", "headers", "acme_solver")),
        }[self.protocol]
        for key in needed:
            if not getattr(self, key):
                raise InvalidValue(
                    f"protocol {self.protocol} needs {key!r}",
                    "`kbootstrap manual publishing load-balancer-hosts` has examples",
                )
        for key in forbidden:
            if getattr(self, key):
                raise InvalidValue(f"{key!r} is not allowed with protocol {self.protocol}", "remove it")
        if (self.node_port is None) == (self.ingress is None):
            raise InvalidValue("an application needs either a node_port or an ingress", "set exactly one of the two")
        return self
