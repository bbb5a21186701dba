# A raw socket sees what the host's firewall accepts, even if flannel or keepalived uses the port or protocol.
# They ignore these packets: no VXLAN has the VNI 0xffffff, and no VRRP router has the id 0. The last byte acknowledges
# the peer's packets; a host sends until each peer has acknowledged, and three more times for its own acknowledgements.
# Arguments: SECONDS PROTOCOL PORT ADDRESS PEER...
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
    next unless $payload =~ /^\Q$probe\E([01])$/;
    $heard{$source} = 1;
    $acknowledged{$source} ||= $1;
  }
}
print join(" ", "heard", keys %heard), "\n";
