# Perl is part of every Debian and Ubuntu (perl-base). 112: VRRP's protocol number; 224.0.0.18: its group.
use Socket qw(:DEFAULT IP_ADD_MEMBERSHIP pack_ip_mreq);
socket(my $heard, PF_INET, SOCK_RAW, 112) or exit 1;
setsockopt($heard, 0, IP_ADD_MEMBERSHIP, pack_ip_mreq(inet_aton("224.0.0.18"), inet_aton($ARGV[0])));
my ($end, %seen) = (time + $ARGV[1]);
while (time < $end) {
  my $wait = "";
  vec($wait, fileno($heard), 1) = 1;
  next unless select($wait, undef, undef, 0.2) > 0;
  defined recv($heard, my $packet, 1500, 0) or next;
  my $vrrp = substr($packet, (ord($packet) & 15) * 4);
  next if length($vrrp) < 8 or (ord($vrrp) & 15) != 1;
  my $line = inet_ntoa(substr($packet, 12, 4)) . " " . ord(substr($vrrp, 1, 1));
  print "$line\n" unless $seen{$line}++;
}
