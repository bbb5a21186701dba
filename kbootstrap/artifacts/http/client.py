"""The HTTP client: selects the proxy and sends each server's credentials.

urllib's ProxyHandler is not used: it applies the environment's NO_PROXY even to a proxy from the inventory, and does
not match CIDRs.
"""

import base64
import netrc
import ssl
import urllib.error
import urllib.request
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from http.client import HTTPConnection, HTTPException, HTTPResponse, HTTPSConnection
from ipaddress import ip_address, ip_network
from typing import Any, Self
from urllib.parse import SplitResult, unquote, urlsplit

from kbootstrap.artifacts.http.failures import RequestError, RequestTarget, to_failure
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.compat import verifying_context

_LOOPBACK = ("localhost", "127.0.0.0/8", "::1")
"""Loopback addresses always bypass the proxy."""
_PROXY_PORT = 80
_PROXY_FORM = "use the form http://HOST:PORT or http://USER:PASSWORD@HOST:PORT, with %2F for a / in the password"


@dataclass(frozen=True, slots=True)
class HttpClient:
    """An HTTP client with proxy settings and credentials.

    `proxy` and `no_proxy` work like HTTPS_PROXY and NO_PROXY; without a proxy, the environment's settings apply.
    `logins` maps host and port, as written in URLs, to Authorization headers. `tls` replaces the system's trusted CAs.
    """

    proxy: str | None = field(default=None, repr=False)
    no_proxy: tuple[str, ...] = ()
    logins: Mapping[str, str] = field(default_factory=dict, repr=False)
    connect_timeout: float | None = None
    """A shorter timeout for connecting, so that a firewall that drops packets is told from a slow server."""
    tls: ssl.SSLContext | None = None

    @classmethod
    def of(
        cls, settings: SourceSettings, logins: Mapping[str, str] | None = None, tls: ssl.SSLContext | None = None
    ) -> Self:
        """The client with the proxy and the connection timeout of an artifact source."""
        return cls(settings.proxy, settings.no_proxy, logins or {}, settings.connect_timeout, tls)

    @contextmanager
    def request(
        self, url: str, timeout: float, headers: Mapping[str, str] | None = None, *, method: str = "GET"
    ) -> Iterator[HTTPResponse]:
        """Send a request and yield the open response; `timeout` (seconds) applies to each wait.

        Raises RequestError, also if the connection breaks inside the block.
        """
        handler = _RoutingHandler(self)
        opener = urllib.request.build_opener(handler, _ConnectionHandler(self), urllib.request.ProxyHandler({}))
        request = urllib.request.Request(  # noqa: S310 - the user chooses the URL
            url, method=method, headers={"User-Agent": "kbootstrap", **(headers or {})}
        )
        try:
            with opener.open(request, timeout=timeout) as response:
                yield response
        except (urllib.error.URLError, HTTPException, TimeoutError, ConnectionError, UnicodeError) as error:
            raise to_failure(error, handler.target, timeout) from error

    def proxy_for(self, scheme: str, host: str) -> str | None:
        """The proxy to use for a host, if any."""
        if self.proxy is not None:
            return None if matches_no_proxy(host, (*_LOOPBACK, *self.no_proxy)) else self.proxy
        proxies = urllib.request.getproxies()
        if urllib.request.proxy_bypass(host) or matches_no_proxy(host, (*_LOOPBACK, *proxies.get("no", "").split(","))):
            return None
        return proxies.get(scheme)


class _Connection(HTTPConnection):
    """A connection whose `timeout` applies only once it is established."""

    def __init__(self, host: str, *, timeout: float, connect_timeout: float | None, **options: Any) -> None:  # noqa: ANN401
        super().__init__(host, timeout=min(timeout, connect_timeout or timeout), **options)
        self._read_timeout = timeout

    def connect(self) -> None:
        try:
            super().connect()
        except TimeoutError as error:
            raise ConnectionError(None, f"no connection within {self.timeout:g} s") from error
        self.sock.settimeout(self._read_timeout)


class _TlsConnection(_Connection, HTTPSConnection):
    """The same with TLS."""


class _ConnectionHandler(urllib.request.HTTPHandler, urllib.request.HTTPSHandler):
    """Applies the connection timeout, and verifies servers in the same way in every version of Python."""

    def __init__(self, web: HttpClient) -> None:
        urllib.request.AbstractHTTPHandler.__init__(self)  # HTTPSHandler's would load the system's CAs
        self._web = web

    def http_open(self, request: urllib.request.Request) -> HTTPResponse:
        return self.do_open(partial(_Connection, connect_timeout=self._web.connect_timeout), request)

    def https_open(self, request: urllib.request.Request) -> HTTPResponse:
        connection = partial(_TlsConnection, connect_timeout=self._web.connect_timeout)
        return self.do_open(connection, request, context=self._web.tls or verifying_context())


class _RoutingHandler(urllib.request.BaseHandler):
    """Adds the proxy and credentials to each request, including redirects, and records the last server."""

    handler_order = 600
    """Run after Python's own handler, which reads the server name from the field that the proxy overwrites."""

    def __init__(self, web: HttpClient) -> None:
        self._web = web
        self.target = RequestTarget("")

    def http_request(self, request: urllib.request.Request) -> urllib.request.Request:
        self.target = RequestTarget(request.host)
        if login := self._web.logins.get(request.host):
            request.add_unredirected_header("Authorization", login)
        if proxy := self._web.proxy_for(request.type, request.host):
            self._use_proxy(proxy, request)
        return request

    https_request = http_request

    def _use_proxy(self, proxy: str, request: urllib.request.Request) -> None:
        address = parse_url(proxy if "://" in proxy else f"http://{proxy}", ("http", "https"))
        if address is None:
            raise RequestError("the proxy's URL is not valid", hint=_PROXY_FORM)
        endpoint = host_of(address) if address.port else f"{host_of(address)}:{_PROXY_PORT}"
        self.target = RequestTarget(request.host, endpoint)
        request.set_proxy(endpoint, "http")
        if login := auth_from_url(address):
            request.add_unredirected_header("Proxy-Authorization", login)


def matches_no_proxy(host: str, entries: Iterable[str]) -> bool:
    """Whether a NO_PROXY entry matches a host: a domain with its subdomains, an address, a CIDR, or `*`."""
    name = urlsplit(f"//{host}").hostname or ""
    for entry in filter(None, (entry.strip().lower() for entry in entries)):
        with suppress(ValueError):
            if ip_address(name) in ip_network(entry, strict=False):
                return True
        domain = entry.removeprefix("*").lstrip(".")
        if entry == "*" or domain in (name, host) or name.endswith(f".{domain}"):
            return True
    return False


def parse_url(text: str, schemes: Collection[str]) -> SplitResult | None:
    """Parse a URL; None if it is invalid or has another scheme."""
    with suppress(ValueError):  # its message might reveal a password
        address = urlsplit(text)
        if address.scheme in schemes and (address.hostname or address.scheme == "file") and address.port != 0:
            return address
    return None


def host_of(address: SplitResult) -> str:
    """The host and port of a URL, without credentials."""
    return address.netloc.rpartition("@")[2]


def auth_from_url(address: SplitResult) -> str | None:
    """The Authorization header for the credentials in a URL, if any."""
    if address.username is None:
        return None
    return _basic(unquote(address.username), unquote(address.password or ""))


def auth_from_netrc(host: str) -> str | None:
    """The Authorization header for a host's credentials in ~/.netrc, if any."""
    with suppress(OSError, netrc.NetrcParseError):
        if credentials := netrc.netrc().authenticators(host):
            return _basic(credentials[0], credentials[2])
    return None


def _basic(user: str, password: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{password}".encode()).decode()
