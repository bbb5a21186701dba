"""DNS queries from a node to the cluster's DNS Service and to each of its pods: a test of the whole data path."""

import shlex
import struct
from collections.abc import Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact, scaled
from kbootstrap.facts.kubernetes.api import all_items, request_script
from kbootstrap.facts.kubernetes.nodes import LOCAL_DNS
from kbootstrap.facts.network.pod_network import CNI_RESULTS
from kbootstrap.model.sections.dns import FORMER_PORT, PORT
from kbootstrap.model.values.families import IpAddress

TIMEOUT_SECONDS = 2
NOERROR, SERVFAIL, NXDOMAIN = 0, 2, 3
FULL_SIZE, UPSTREAM, OUTSIDE, LOCAL_POD = "full-size", "upstream", "outside", "local-pod"
EXTERNAL_NAME = "registry.k8s.io"
"""Any response for it shows that queries are forwarded, even NXDOMAIN."""
SETTLED_SECONDS = 15
"""The age from which every DNS pod must know a Service."""

_ENDPOINTS = (
    "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices"
    "?labelSelector=kubernetes.io%2Fservice-name%3Dkube-dns"
)
_LABELED = (
    "/api/v1/namespaces/kube-system/services?labelSelector=k8s-app%3Dkube-dns",
    "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices?labelSelector=k8s-app%3Dkube-dns",
)
"""The DNS Service under any name (kubespray's is `coredns`), and its EndpointSlices, which inherit its labels."""

_SERVICES = "/api/v1/services?fieldSelector=spec.clusterIP%21%3DNone%2Cspec.type%21%3DExternalName"
_METADATA = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"

_QUERY = """\
use Socket qw(:DEFAULT inet_pton);
my ($source, $name, $seconds, %port) = @ARGV;
my $query = pack("n6 (C/a)*", 1, 0x100, 1, 0, 0, 0, split(/\\./, $name)) . pack("x n2", 1, 1);
my ($family, $pack, $unpack) = grep(/:/, keys %port)
  ? (AF_INET6, \\&pack_sockaddr_in6, \\&unpack_sockaddr_in6) : (AF_INET, \\&pack_sockaddr_in, \\&unpack_sockaddr_in);
my $full = $source eq "full-size";
my %udp = map { socket(my $udp, $family, SOCK_DGRAM, 0) or exit 1; ($_, $udp) } keys %port;
for (1 .. 4 * $seconds) {
  for my $to (keys %port) {
    my $address = $pack->($port{$to}, inet_pton($family, $to));
    my $mtu = $full && connect($udp{$to}, $address) && unpack("i", getsockopt($udp{$to}, 0, 14)); # IP_MTU
    my $size = !$mtu ? length $query : ($mtu < 9000 ? $mtu : 9000) - 28;
    next if send($udp{$to}, pack("a$size", $query), 0, $address) or $! != 101; # ENETUNREACH, without loading Errno
    print "$source $to unroutable\\n";
    delete $port{$to};
  }
  while (%port) {
    my $readable = "";
    vec($readable, fileno($udp{$_}), 1) = 1 for keys %port;
    last unless select($readable, undef, undef, 0.25) > 0;
    for my $to (grep { vec($readable, fileno($udp{$_}), 1) } keys %port) {
      my $peer = recv($udp{$to}, my $response, 512, 0) or next;
      next if ($unpack->($peer))[1] ne inet_pton($family, $to);
      print "$source $to ", ord(substr($response, 3, 1)) % 16, "\\n" if delete $port{$to};
    }
  }
  exit unless %port;
}
print "$source $_ -\\n" for keys %port;
"""
"""A Perl script that repeats a query until every server has responded. Every Debian and Ubuntu host has Perl.

Each server has its own socket: Cilium reports a pod's response as the Service's, once the socket has used both.
For the source "full-size", zeros fill the query up to the route's MTU. CoreDNS ignores them.
"""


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


def _query_script(service: IpAddress, more: str = "") -> str:
    """Return a script that queries the Service, and `$pods` at `$port`, for `$name`: from the host and its DNS pods.

    The shell in `more` runs at the same time.
    """
    arguments = f'"$name" {scaled(TIMEOUT_SECONDS)} {service} {PORT} $servers'
    return f"""\
servers=$(printf "%s $port " $pods)
query={shlex.quote(_QUERY)}
perl -e "$query" host {arguments} &
for pod in $pods; do
  netns=$(sed -n "\\|\\"address\\":\\"$pod/|s|.*\\"netns\\":\\"\\([^\\"]*\\).*|\\1|p" {CNI_RESULTS}/*)
  [ ! -e "$netns" ] || nsenter --net="$netns" perl -e "$query" pod {arguments} &
done
{more}wait"""


def _responses(output: bytes, nodes: Mapping[str, str]) -> tuple[DnsResponse, ...]:
    rows = (line.split() for line in output.decode(errors="replace").splitlines())
    return tuple(
        DnsResponse(source, to, nodes.get(to), int(code) if code.isdigit() else None, code == "unroutable")
        for source, to, code in (row for row in rows if len(row) == 3 and row[0] != UPSTREAM)
    )


@dataclass(frozen=True, slots=True)
class ClusterDns(CommandFact[tuple[DnsResponse, ...]]):
    """What the DNS Service and each DNS pod answer for `name`; empty without an API response or a ready DNS pod.

    Pods are queried in the IP family of `service`. `kubeconfig` must be allowed to list EndpointSlices.
    """

    concurrent = True

    name: str
    service: IpAddress
    kubeconfig: PurePosixPath
    upstream: str = ""
    """Shell words with the IPv4 address and the port of each server that CoreDNS should forward to.

    If one of them resolves EXTERNAL_NAME for the host, or denies it, CoreDNS is queried for that too.
    """

    @property
    def command(self) -> str:
        return f"name={shlex.quote(self.name)}\n{self._script}"

    @property
    def _more(self) -> str:
        if not self.upstream:
            return ""
        upstream = f'perl -e "$query" {UPSTREAM} {EXTERNAL_NAME} {scaled(1)} {self.upstream}'
        servers = f"{self.service} {PORT} $servers"
        outside = f'perl -e "$query" {OUTSIDE} {EXTERNAL_NAME} {scaled(TIMEOUT_SECONDS)} {servers}'
        return f"{upstream} | grep -vE ' (-|unroutable|{SERVFAIL})$' && {outside} &\n"

    @property
    def _script(self) -> str:
        """Queries for `$name`. While any pod serves clients at the former port, all pods listen there."""
        address = "[0-9a-f:]*" if self.service.version == 6 else "[0-9.]*"
        return f"""\
slices=$(
{request_script([_ENDPOINTS], kubeconfig=self.kubeconfig, seconds=TIMEOUT_SECONDS)})
printf '%s\\n' "$slices"
pods=$(printf '%s\\n' "$slices" | sed 's/"addresses"/\\n&/g' | grep -v '"name":"{LOCAL_DNS}-' |
  grep -o '"addresses":."{address}".,"conditions":{{"ready":true' | cut -d'"' -f4)
[ -n "$pods" ] || exit 0
case $slices in *'"port":{FORMER_PORT}'*) port={FORMER_PORT} ;; *) port={PORT} ;; esac
{_query_script(self.service, self._more)}"""

    def value(self, output: bytes) -> tuple[DnsResponse, ...]:
        first, _, rest = output.partition(b"\n")
        endpoints = (endpoint for item in all_items(first) for endpoint in item.get("endpoints") or ())
        return _responses(rest, {endpoint["addresses"][0]: endpoint.get("nodeName", "") for endpoint in endpoints})


@dataclass(frozen=True, slots=True)
class FullSizeDns(ClusterDns):
    """`ClusterDns`, with two further queries to each pod, for flannel and IPv4.

    One is as large as the route allows. The other is from the node's pod of the DaemonSet, so the node must forward it.
    """

    @property
    def _more(self) -> str:
        arguments = f'"$name" {scaled(TIMEOUT_SECONDS)} $servers'
        return f"""\
{super(FullSizeDns, self)._more}\
for netns in $(sed -n '/"gateway"/!d; /"{LOCAL_DNS}-/s|.*"netns":"\\([^"]*\\).*|\\1|p' {CNI_RESULTS}/*); do
  [ ! -e "$netns" ] || nsenter --net="$netns" perl -e "$query" {LOCAL_POD} {arguments} &
done
perl -e "$query" {FULL_SIZE} {arguments}
"""


@dataclass(frozen=True, slots=True)
class NewestServiceDns(ClusterDns):
    """`ClusterDns` for the newest Service, which a pod that has lost its watches does not know. `name` is the domain.

    `kubeconfig` must also be allowed to list Services.
    """

    @property
    def command(self) -> str:
        fields = '"name":"([^"]*)","namespace":"([^"]*)",[^{]*"creationTimestamp":"([^"]*)"'
        return f"""\
newest() {{
  (
{request_script([_SERVICES], _METADATA, self.kubeconfig, seconds=TIMEOUT_SECONDS)}) |
    sed 's/"kind":"PartialObjectMetadata"/\\n/g' | sed -nE 's/^[^{{]*\\{{({fields}).*/\\4 \\2.\\3/p' |
    sort | awk -v limit="$limit" '$1 < limit {{ name = $2 }} END {{ print name }}'
}}
limit=$(date --utc --date=-{scaled(SETTLED_SECONDS)}sec +%FT%TZ)
service=$(newest) && [ -n "$service" ] || exit 0
name=$service.svc.{self.name}
responses=$({self._script})
# The Service may have been deleted meanwhile.
case $responses in *' {NXDOMAIN}'*) [ "$(newest)" = "$service" ] || exit 0 ;; esac
printf '%s\\n' "$responses"
"""


@dataclass(frozen=True, slots=True)
class DnsQueries(CommandFact[tuple[DnsResponse, ...]]):
    """`ClusterDns` for a node that may not list EndpointSlices. `pods` has the address and the node of each DNS pod."""

    name: str
    service: IPv4Address
    pod_port: int
    pods: tuple[tuple[IPv4Address, str], ...]

    @property
    def command(self) -> str:
        addresses = " ".join(str(address) for address, _ in self.pods)
        return f"name={shlex.quote(self.name)} pods='{addresses}' port={self.pod_port}\n{_query_script(self.service)}"

    def value(self, output: bytes) -> tuple[DnsResponse, ...]:
        return _responses(output, {str(address): node for address, node in self.pods})


@dataclass(frozen=True, slots=True)
class DnsServers(CommandFact[DnsQueries | None]):
    """The queries for `name` to the Service labeled as the cluster's DNS; None without a ready pod with IPv4.

    Read on a control-plane host.
    """

    concurrent = True

    name: str

    @property
    def command(self) -> str:
        return request_script(_LABELED, seconds=TIMEOUT_SECONDS)

    def value(self, output: bytes) -> DnsQueries | None:
        objects = all_items(output)
        services = {
            item["metadata"]["name"]: IPv4Address(address)
            for item in objects
            for address in item.get("spec", {}).get("clusterIPs", ())
            if "." in address
        }
        for item in (item for item in objects if item.get("addressType") == "IPv4"):
            service = services.get(item["metadata"]["labels"].get("kubernetes.io/service-name"))
            ports = [port["port"] for port in item.get("ports") or () if port["protocol"] == "UDP"]
            ready = [endpoint for endpoint in item.get("endpoints") or () if endpoint["conditions"].get("ready")]
            if service and ports and ready:
                pods = tuple(
                    (IPv4Address(endpoint["addresses"][0]), endpoint.get("nodeName", "")) for endpoint in ready
                )
                return DnsQueries(self.name, service, ports[0], pods)
        return None
