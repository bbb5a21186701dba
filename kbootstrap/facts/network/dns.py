"""DNS queries from a node to the cluster's DNS Service and to each of its pods: a test of the whole data path."""

import shlex
import struct
from dataclasses import dataclass
from ipaddress import IPv4Address
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact, scaled
from kbootstrap.facts.kubernetes.api import all_items, request_script
from kbootstrap.facts.network.pod_network import CNI_RESULTS

TIMEOUT_SECONDS = 2
NOERROR = 0

_ENDPOINTS = (
    "/apis/discovery.k8s.io/v1/namespaces/kube-system/endpointslices"
    "?labelSelector=kubernetes.io%2Fservice-name%3Dkube-dns"
)

_QUERY = """\
use Socket;
my ($source, $query, $seconds, %port) = @ARGV;
my %udp = map { socket(my $udp, PF_INET, SOCK_DGRAM, 0) or exit 1; ($_, $udp) } keys %port;
for (1 .. 4 * $seconds) {
  for my $to (keys %port) {
    my $address = pack_sockaddr_in($port{$to}, inet_aton($to));
    next if send($udp{$to}, pack("H*", $query), 0, $address) or !$!{ENETUNREACH};
    print "$source $to unroutable\\n";
    delete $port{$to};
  }
  while (%port) {
    my $readable = "";
    vec($readable, fileno($udp{$_}), 1) = 1 for keys %port;
    last unless select($readable, undef, undef, 0.25) > 0;
    for my $to (grep { vec($readable, fileno($udp{$_}), 1) } keys %port) {
      my $peer = recv($udp{$to}, my $response, 512, 0) or next;
      next if inet_ntoa((unpack_sockaddr_in($peer))[1]) ne $to;
      print "$source $to ", ord(substr($response, 3, 1)) % 16, "\\n" if delete $port{$to};
    }
  }
  exit unless %port;
}
print "$source $_ -\\n" for keys %port;
"""
"""A Perl script that repeats a query until every server has responded. Every Debian and Ubuntu host has Perl.

Each server has its own socket: Cilium reports a pod's response as the Service's, once the socket has used both.
"""


def dns_query(name: str) -> bytes:
    """Build a query for the IPv4 addresses of a name (RFC 1035)."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    return struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0) + labels + b"\0" + struct.pack("!2H", 1, 1)


@dataclass(frozen=True, slots=True)
class DnsResponse:
    """The result of one DNS query to the cluster's DNS Service or to one of its pods.

    `source` is "host", or "pod" for the network namespace of a DNS pod on this node. `node` is where the queried pod
    runs, None for the Service. `rcode` is None after a timeout, or if the sender has no route to the address.
    """

    source: str
    address: str
    node: str | None
    rcode: int | None
    unroutable: bool = False


@dataclass(frozen=True, slots=True)
class ClusterDns(CommandFact[tuple[DnsResponse, ...]]):
    """What the DNS Service and each DNS pod answer for `name`; empty without an API response or a ready DNS pod.

    `kubeconfig` must be allowed to list EndpointSlices.
    """

    concurrent = True

    name: str
    service: IPv4Address
    pod_port: int
    kubeconfig: PurePosixPath

    @property
    def command(self) -> str:
        arguments = f"{dns_query(self.name).hex()} {scaled(TIMEOUT_SECONDS)} {self.service} 53 $servers"
        return f"""\
slices=$(
{request_script([_ENDPOINTS], kubeconfig=self.kubeconfig, seconds=TIMEOUT_SECONDS)})
printf '%s\\n' "$slices"
pods=$(printf '%s\\n' "$slices" | grep -o '"addresses":."[0-9.]*".,"conditions":{{"ready":true' | cut -d'"' -f4)
[ -n "$pods" ] || exit 0
servers=$(printf '%s {self.pod_port} ' $pods)
query={shlex.quote(_QUERY)}
perl -e "$query" host {arguments} &
for pod in $pods; do
  netns=$(sed -n "\\|\\"address\\":\\"$pod/|s|.*\\"netns\\":\\"\\([^\\"]*\\).*|\\1|p" {CNI_RESULTS}/*)
  [ ! -e "$netns" ] || nsenter --net="$netns" perl -e "$query" pod {arguments} &
done
wait"""

    def value(self, output: bytes) -> tuple[DnsResponse, ...]:
        first, _, rest = output.partition(b"\n")
        endpoints = (endpoint for item in all_items(first) for endpoint in item.get("endpoints") or ())
        nodes = {endpoint["addresses"][0]: endpoint.get("nodeName", "") for endpoint in endpoints}
        rows = (line.split() for line in rest.decode(errors="replace").splitlines())
        return tuple(
            DnsResponse(source, to, nodes.get(to), int(code) if code.isdigit() else None, code == "unroutable")
            for source, to, code in (row for row in rows if len(row) == 3)
        )
