# Repeats a DNS query until every server has responded. Arguments: SOURCE NAME SECONDS [ADDRESS PORT]...
# Each server has its own socket: Cilium reports a pod's response as the Service's, once the socket has used both.
# For the source "full-size", zeros fill the query up to the route's MTU. CoreDNS ignores them.
use Socket qw(:DEFAULT inet_pton);
my ($source, $name, $seconds, %port) = @ARGV;
my $query = pack("n6 (C/a)*", 1, 0x100, 1, 0, 0, 0, split(/\./, $name)) . pack("x n2", 1, 1);
my ($family, $pack, $unpack) = grep(/:/, keys %port)
  ? (AF_INET6, \&pack_sockaddr_in6, \&unpack_sockaddr_in6) : (AF_INET, \&pack_sockaddr_in, \&unpack_sockaddr_in);
my $full = $source eq "full-size";
my %udp = map { socket(my $udp, $family, SOCK_DGRAM, 0) or exit 1; ($_, $udp) } keys %port;
for (1 .. 4 * $seconds) {
  for my $to (keys %port) {
    my $address = $pack->($port{$to}, inet_pton($family, $to));
    my $mtu = $full && connect($udp{$to}, $address) && unpack("i", getsockopt($udp{$to}, 0, 14)); # IP_MTU
    my $size = !$mtu ? length $query : ($mtu < 9000 ? $mtu : 9000) - 28;
    next if send($udp{$to}, pack("a$size", $query), 0, $address) or $! != 101; # ENETUNREACH, without loading Errno
    print "$source $to unroutable\n";
    delete $port{$to};
  }
  while (%port) {
    my $readable = "";
    vec($readable, fileno($udp{$_}), 1) = 1 for keys %port;
    last unless select($readable, undef, undef, 0.25) > 0;
    for my $to (grep { vec($readable, fileno($udp{$_}), 1) } keys %port) {
      my $peer = recv($udp{$to}, my $response, 512, 0) or next;
      next if ($unpack->($peer))[1] ne inet_pton($family, $to);
      print "$source $to ", ord(substr($response, 3, 1)) % 16, "\n" if delete $port{$to};
    }
  }
  exit unless %port;
}
print "$source $_ -\n" for keys %port;
