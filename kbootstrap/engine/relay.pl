use IO::Socket::INET; use IO::Select;
my ($address, $port, $seconds, %client) = (@ARGV[0 .. 2], map { $_ => 1 } @ARGV[3 .. $#ARGV]);
my $listener = IO::Socket::INET->new(LocalAddr => "$address:$port", Listen => 512, ReuseAddr => 1) or exit 1;
my ($sockets, %child) = IO::Select->new($listener, \*STDIN);
$| = 1;
print "ready\n";
while (!grep { $_ != $listener } $sockets->can_read) {
  while ((my $ended = waitpid -1, 1) > 0) { delete $child{$ended} }
  my $peer = $listener->accept or next;
  $client{$peer->peerhost} && defined(my $pid = fork) or next;
  if ($pid) { $child{$pid} = 1; next }
  close $listener;
  alarm $seconds;
  my $request = "";  # bash sends it line by line, and closing with unread data would reset the connection
  sysread $peer, $request, 4096 - length $request, length $request or exit until $request =~ /\r\n\r\n/;
  my ($method, $digest) = $request =~ m{^(GET|HEAD) /sha256/([0-9a-f]{64}) };
  $digest && open(my $file, "<", $digest) or print($peer "HTTP/1.0 404 Not Found\r\n\r\n"), exit;
  print $peer "HTTP/1.0 200 OK\r\nContent-Length: " . (-s $file) . "\r\n\r\n";
  while ($method eq "GET" && sysread $file, my $block, 1 << 20) { alarm $seconds; print $peer $block or exit }
  exit;
}
kill "KILL", keys %child;
