"""DNS queries from a node to the cluster's DNS Service and to each of its pods: a test of the whole data path."""

import json
import struct
from collections.abc import Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import NamedTuple

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.dns import DnsPods
from kbootstrap.facts.network.pod_network import CNI_RESULTS
from kbootstrap.model.sections.dns import PORT
from kbootstrap.model.values.families import IpAddress
from kbootstrap.resources import source
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.timeouts import scaled

TIMEOUT_SECONDS = 2
NOERROR, SERVFAIL, NXDOMAIN = 0, 2, 3
FULL_SIZE, OUTSIDE, LOCAL_POD = "full-size", "outside", "local-pod"
EXTERNAL_NAME = "registry.k8s.io"
"""Any response for it shows that queries are forwarded, even NXDOMAIN."""

_DEFINE_QUERY = sh(t"query={source(__package__, 'dns.pl')}")
"""Every supported host has Perl."""


def api_service_name(domain: str) -> str:
    """Return the one name that every cluster's DNS resolves."""
    return f"kubernetes.default.svc.{domain}"


def dns_query(name: str) -> bytes:
    """Build a query for the IPv4 addresses of a name (RFC 1035)."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", 1, 1)


@dataclass(frozen=True, slots=True)
class DnsResponse:
    """The result of one DNS query to the cluster's DNS Service or to one of its pods.

    `source` is "host", or "pod" for the network namespace of a DNS pod on this node. `node` is where the queried pod
    runs, None for the Service. `rcode` is None after a timeout, or if the sender has no route to the address.
    The host's further queries have the sources FULL_SIZE, LOCAL_POD, and OUTSIDE for EXTERNAL_NAME.
    """

    source: str
    address: str
    node: str | None
    rcode: int | None
    unroutable: bool = False

    @property
    def has_failed(self) -> bool:
        """Whether there was no response, or the server could not get one itself."""
        return self.rcode in (None, SERVFAIL)


def _query(sender: str, name: str, servers: Script, seconds: int = TIMEOUT_SECONDS, netns: str = "") -> Script:
    """Return the command that queries servers, which are shell words with the address and the port of each."""
    enter = sh(t"nsenter --net={netns} ") if netns else Script()
    return sh(t'{enter}perl -e "$query" {sender} {name} {scaled(seconds)} {servers}')


def _responses(output: bytes, nodes: Mapping[str, str]) -> tuple[DnsResponse, ...]:
    rows = (line.split() for line in output.decode(errors="replace").splitlines())
    return tuple(
        DnsResponse(sender, to, nodes.get(to), int(code) if code.isdigit() else None, code == "unroutable")
        for sender, to, code in (row for row in rows if len(row) == 3)
    )


@dataclass(frozen=True, slots=True)
class ResolvesOutside(CommandFact[bool]):
    """Whether a server resolves EXTERNAL_NAME for the host, or denies it."""

    concurrent = True

    servers: Script
    """Shell words with the IPv4 address and the port of each."""

    @property
    def command(self) -> Script:
        return sh(t"{_DEFINE_QUERY}\n{_query('host', EXTERNAL_NAME, self.servers, seconds=1)}")

    def value(self, output: bytes) -> bool:
        return not all(response.has_failed for response in _responses(output, {}))


class Sandbox(NamedTuple):
    """A pod's name, network namespace and addresses."""

    pod: str
    netns: str
    addresses: frozenset[str]


@dataclass(frozen=True, slots=True)
class SystemSandboxes(CommandFact[tuple[Sandbox, ...]]):
    """The node's pods of kube-system that are attached to the pod network."""

    command = sh(t"""grep -hF '"kube-system"' {CNI_RESULTS}/*""")

    def value(self, output: bytes) -> tuple[Sandbox, ...]:
        sandboxes = []
        for line in output.splitlines():
            with suppress(ValueError, LookupError, TypeError):  # a power failure can leave a damaged file
                entry = json.loads(line)
                addresses = frozenset(ip["address"].partition("/")[0] for ip in entry["result"]["ips"])
                if entry["ifName"] != "lo":
                    sandboxes.append(Sandbox(dict(entry["cniArgs"])["K8S_POD_NAME"], entry["netns"], addresses))
        return tuple(sandboxes)


@dataclass(frozen=True, slots=True)
class ClusterDns(CommandFact[tuple[DnsResponse, ...]]):
    """What the DNS Service and each DNS pod answer to the host for `name`. The other fields add further queries."""

    concurrent = True

    name: str
    service: IpAddress
    pods: DnsPods
    pod_namespaces: tuple[str, ...] = ()
    """Network namespaces of DNS pods, which send the same queries."""
    local_namespaces: tuple[str, ...] = ()
    """Network namespaces of pods that query each DNS pod, so that the node must forward their packets."""
    outside: bool = False
    """Whether the host queries for EXTERNAL_NAME too."""
    full_size: bool = False
    """Whether each pod gets a query that is as large as the route allows."""

    @property
    def batch(self) -> Hashable:
        """Lost queries must not delay those for another name or IP family."""
        return self

    @property
    def command(self) -> Script:
        pods = joined((sh(t"{address} {self.pods.port}") for address, _ in self.pods.nodes), " ")
        servers = sh(t"{self.service} {PORT} {pods}")
        queries = [_query("host", self.name, servers)]
        queries += (_query("pod", self.name, servers, netns=netns) for netns in self.pod_namespaces)
        queries += (_query(LOCAL_POD, self.name, pods, netns=netns) for netns in self.local_namespaces)
        queries += [_query(OUTSIDE, EXTERNAL_NAME, servers)] * self.outside
        queries += [_query(FULL_SIZE, self.name, pods)] * self.full_size
        return joined((_DEFINE_QUERY, *(sh(t"{query} &") for query in queries), sh(t"wait")))

    def value(self, output: bytes) -> tuple[DnsResponse, ...]:
        return _responses(output, dict(self.pods.nodes))
