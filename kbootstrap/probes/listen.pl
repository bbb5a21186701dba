use Socket;
$^F = 1000;
my @sockets = map {
  socket(my $socket, AF_INET, SOCK_STREAM, 0) or die $!;
  bind($socket, pack_sockaddr_in(0, INADDR_LOOPBACK)) and listen($socket, 128) or die $!;
  $socket
} 1 .. shift;
$ENV{LISTENERS} = join " ", map { fileno $_ } @sockets;
exec @ARGV or die "$ARGV[0]: $!";
