use Socket qw(:DEFAULT inet_pton);
my ($process, $resolver, $seconds, @targets) = @ARGV;
my @listeners = map { open(my $socket, "+<&=", $_) or die $!; $socket } split " ", $ENV{LISTENERS};
sub readable {
  my $bits = "";
  vec($bits, fileno $_, 1) = 1 for @_;
  select($bits, undef, undef, undef) > 0 ? grep { vec($bits, fileno $_, 1) } @_ : ();
}
sub dial {
  my ($type, $host, $port) = @_;
  my ($family, $pack) = $host =~ /:/ ? (AF_INET6, \&pack_sockaddr_in6) : (AF_INET, \&pack_sockaddr_in);
  socket(my $socket, $family, $type, 0) or die "$!\n";
  connect($socket, $pack->($port, inet_pton($family, $host))) or die "$!\n";
  $socket;
}
sub query {
  my $socket = dial(SOCK_DGRAM, $resolver, 53);
  syswrite $socket, pack("n6 (C/a)*", $$ % 65536, 256, 1, 0, 0, 0, split /\./, $_[0]) . pack("x n2", 1, 1);
  sysread $socket, my $response, 4096 or die "DNS: $!\n";
  my $code = ord(substr $response, 3) % 16;
  die "DNS: ", $code == 3 ? "no such name" : "response code $code", "\n" if $code;
  $response;
}
sub resolve {
  return $_[0] if $_[0] =~ /:|^[\d.]+$/;
  query($_[0]) =~ /\0\x01\0\x01.{4}\0\x04(.{4})/s or die "DNS: no IPv4 address\n";
  inet_ntoa($1);
}
sub serve {
  my ($client, $host, $port) = @_;
  my $server = eval { $port ? dial(SOCK_STREAM, resolve($host), $port) : do { query($host) if $host; undef } };
  while ($server) {
    for my $from (readable($client, $server)) {
      sysread $from, my $data, 65536 or return;
      syswrite $from == $client ? $server : $client, $data;
    }
  }
  sysread $client, my $request, 65536;
  syswrite $client, sprintf("HTTP/1.1 %s\r\nContent-Length: %d\r\n\r\n%s", $@ ? "502 Failed" : "200 OK", length $@, $@)
    if $request =~ /^GET /;
}
$SIG{CHLD} = "IGNORE";
syswrite STDOUT, join(" ", map { (unpack_sockaddr_in(getsockname $_))[0] } @listeners) . "\n";
my %target = map { $_ => shift @targets } @listeners;
while (1) {
  for my $listener (readable(\*STDIN, @listeners)) {
    exit if $listener == \*STDIN or !-e $process;
    accept(my $client, $listener) or next;
    next if fork // 1;
    close $_ for \*STDOUT, \*STDERR, @listeners;
    alarm $seconds;
    serve($client, split " ", $target{$listener});
    exit;
  }
}
