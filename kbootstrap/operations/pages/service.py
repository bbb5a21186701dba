"""A Service as a node reaches it, without the Kubernetes API: CoreDNS and kube-proxy keep their last state."""

import re
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus
from ipaddress import IPv4Address

from kbootstrap.components.store_auth import HEADER, bearer
from kbootstrap.errors import Advice, CheckFailed
from kbootstrap.facts.network.dns import NOERROR, dns_query
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.pages.catalogue import AddonPage
from kbootstrap.transport.connection import Connection, DialFailed, Stream
from kbootstrap.transport.forward import LOOPBACK, close_stream

DIAL_ATTEMPTS = 8
"""While the API is down, a Service keeps the pods of dead hosts; kube-proxy picks a pod for each attempt."""
DIAL_SECONDS = 2.0
RESPONSE_SECONDS = 10.0

DNS_PORT = 53
NXDOMAIN = 3


@dataclass(frozen=True, slots=True)
class Service:
    """A port of a Service, and the node that connects to it."""

    node: Connection
    address: IPv4Address
    port: int

    def dial(self) -> Stream:
        """Connect to one of the Service's pods. Raises DialFailed, Unreachable."""
        for _ in range(DIAL_ATTEMPTS - 1):
            with suppress(DialFailed):
                return self._dial_once()
        return self._dial_once()

    def _dial_once(self) -> Stream:
        return self.node.dial(str(self.address), self.port, timeout=DIAL_SECONDS * self.node.scale)


def find_service(cluster: Cluster, target: AddonPage, node: Connection) -> Service:
    """Resolve a web UI's Service through `node`. Raises CheckFailed, Unreachable."""
    name = f"{target.page.service}.{target.addon.namespace}.svc.{cluster.settings.network.domain}"
    address = _resolve(Service(node, cluster.dns_addresses[0], DNS_PORT), name)
    return Service(node, address, target.page.port)


def _resolve(dns: Service, name: str) -> IPv4Address:
    """Resolve a name over TCP (RFC 1035, 4.2.2), because SSH does not forward UDP."""
    query = dns_query(name)
    hint = Advice("run {}, which checks CoreDNS and the pod network", "status")
    with _request(dns, len(query).to_bytes(2) + query, "the cluster DNS does not respond", hint) as stream:
        response = _read(stream, int.from_bytes(_read(stream, 2)))
    # After the question, an answer has a name (compressed or not), type A, class IN, a TTL, and 4 bytes of data.
    if answer := re.search(rb"\0\x01\0\x01.{4}\0\x04(.{4})", response[len(query) :], re.DOTALL):
        return IPv4Address(answer[1])
    rcode = int.from_bytes(response[3:4]) % 16
    if rcode in (NOERROR, NXDOMAIN):
        raise CheckFailed(f"the Service {name} does not exist", hint=Advice("run {} to install the add-on", "up"))
    raise CheckFailed(f"the cluster DNS cannot resolve {name} (response code {rcode})", hint=hint)


def is_refused(service: Service, target: AddonPage, token: str | None = None) -> bool:
    """Whether the page asks for another credential. Raises CheckFailed if it does not work, and Unreachable."""
    path, credential = target.path, f"{HEADER}: {bearer(token)}\r\n" if token else ""
    request = f"GET {path} HTTP/1.0\r\nHost: {LOOPBACK}\r\n{credential}\r\n".encode()
    name = f"{target.addon.namespace}/{target.page.service}"
    hint = Advice(f"run {{}}, or `kubectl -n {target.addon.namespace} describe pods`", "status")
    with _request(service, request, f"no pod of the Service {name} is ready", hint) as stream:
        line = re.fullmatch(rb"HTTP/1\.\d (\d{3})", _read(stream, len("HTTP/1.1 200")))
    if line is None:
        raise CheckFailed(f"the Service {name} does not speak HTTP", hint=hint)
    if (status := int(line[1])) == HTTPStatus.NOT_FOUND or status >= HTTPStatus.INTERNAL_SERVER_ERROR:
        raise CheckFailed(f"the Service {name} responds to {path} with status {status}", hint=hint)
    return status == HTTPStatus.UNAUTHORIZED


@contextmanager
def _request(service: Service, request: bytes, failure: str, hint: str) -> Iterator[Stream]:
    """Send a request and yield the stream with the response. A network error raises CheckFailed with `failure`."""
    try:
        stream = service.dial()
        try:
            stream.settimeout(RESPONSE_SECONDS * service.node.scale)
            stream.sendall(request)
            yield stream
        finally:
            close_stream(stream)
    except (DialFailed, OSError, EOFError) as error:
        raise CheckFailed(f"{failure}: {str(error) or 'the request timed out'}", hint=hint) from error


def _read(stream: Stream, size: int) -> bytes:
    data = b""
    while len(data) < size:
        if not (part := stream.recv(size - len(data))):
            raise EOFError("the connection was closed without a response")
        data += part
    return data
