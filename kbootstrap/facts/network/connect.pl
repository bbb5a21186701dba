# Perl is part of every Debian and Ubuntu (perl-base), curl is not. Arguments: SECONDS AT_ONCE ADDRESS:PORT...
use Socket; use IO::Handle; use IO::Select; use Errno qw(ECONNREFUSED EINPROGRESS);
my ($seconds, $at_once, @peers) = @ARGV;
sub report { print "$_[0] ", $_[1] == 0 ? "open" : $_[1] == ECONNREFUSED ? "closed" : "blocked", "\n" }
while (my @batch = splice(@peers, 0, $at_once)) {
  my ($pending, $left) = (IO::Select->new, $seconds);
  for my $peer (@batch) {
    my ($address, $port) = split /:/, $peer;
    socket(my $socket, PF_INET, SOCK_STREAM, 0) or exit 1;
    $socket->blocking(0);
    if (connect($socket, pack_sockaddr_in($port, inet_aton($address)))) { report($peer, 0) }
    elsif ($! == EINPROGRESS) { $pending->add([$socket, $peer]) }
    else { report($peer, $! + 0) }
  }
  while ($pending->count && $left > 0) {
    my @ready = $pending->can_write(0.1) or $left -= 0.1;
    report($_->[1], unpack("i", getsockopt($_->[0], SOL_SOCKET, SO_ERROR))) for @ready;
    $pending->remove(@ready);
  }
}
