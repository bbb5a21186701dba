"""Whether VXLAN and VRRP packets pass between hosts. Neither protocol has a handshake, so both ends take part."""

from dataclasses import dataclass
from ipaddress import IPv4Address

from kbootstrap.facts.fact import CommandFact, scaled

UDP = 17
VRRP = 112

WAIT_SECONDS = 5
"""Timeout for a peer's first packet, including the time for its script to start. Scaled."""

# A raw socket sees what the host's firewall accepts, even if flannel or keepalived uses the port or protocol.
# They ignore these packets: no VXLAN has the VNI 0xffffff, and no VRRP router has the id 0. The last byte acknowledges
# the peer's packets; a host sends until each peer has acknowledged, and three more times for its own acknowledgements.
# Arguments: SECONDS PROTOCOL PORT ADDRESS PEER...
_EXCHANGE = """\
use Socket; use IO::Select;
my ($seconds, $protocol, $port, $address, @peers) = @ARGV;
my $udp = $protocol == 17;
my $probe = ($udp ? pack("N2 x12 n", 0x08000000, 0xffffff00, 0x88b5) : pack("C x7", 0x30)) . "kbootstrap-preflight";
socket(my $in, PF_INET, SOCK_RAW, $protocol) or exit 1;
socket(my $out, PF_INET, $udp ? SOCK_DGRAM : SOCK_RAW, $protocol) or exit 1;
bind($_, pack_sockaddr_in(0, inet_aton($address))) or exit 1 for $in, $out;
my ($readable, $end, $last, %heard, %acknowledged) = (IO::Select->new($in), time + $seconds, 3);
while (time <= $end && $last) {
  $last-- unless grep { !$acknowledged{$_} } @peers;
  send($out, $probe . ($heard{$_} ? 1 : 0), MSG_DONTWAIT, pack_sockaddr_in($port, inet_aton($_))) for @peers;
  select(undef, undef, undef, 0.05);
  for (1 .. 1000) {
    $readable->can_read(0) or last;
    defined recv($in, my $packet, 200, MSG_DONTWAIT) or next;
    next if substr($packet, 16, 4) ne inet_aton($address); # queued before the socket was bound
    my $source = inet_ntoa(substr($packet, 12, 4));
    my $payload = substr($packet, (ord($packet) & 15) * 4 + ($udp ? 8 : 0));
    next unless $payload =~ /^\\Q$probe\\E([01])$/;
    $heard{$source} = 1;
    $acknowledged{$source} ||= $1;
  }
}
print join(" ", "heard", keys %heard), "\\n";
"""


@dataclass(frozen=True, slots=True)
class Datagrams(CommandFact[frozenset[IPv4Address] | None]):
    """The `peers` whose test packets reach this host at `address`; None if the host could not listen for them.

    Gather this fact on all peers at the same time: each sends to the others while it listens.
    """

    concurrent = True

    protocol: int
    port: int
    address: IPv4Address
    peers: tuple[IPv4Address, ...]

    @property
    def command(self) -> str:
        arguments = " ".join(map(str, (self.protocol, self.port, self.address, *self.peers)))
        return f"perl -e '{_EXCHANGE}' {scaled(WAIT_SECONDS)} {arguments}"

    def value(self, output: bytes) -> frozenset[IPv4Address] | None:
        words = output.decode(errors="replace").split()
        return frozenset(map(IPv4Address, words[1:])) if words[:1] == ["heard"] else None
