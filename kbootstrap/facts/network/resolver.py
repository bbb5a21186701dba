"""The DNS servers that a host uses."""

import re
from dataclasses import dataclass
from ipaddress import AddressValueError, IPv4Address

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

RESOLV_CONF = "/etc/resolv.conf"
RESOLVED = "/run/systemd/resolve/resolv.conf"
"""The list of systemd-resolved's upstream servers."""

DNS_POD_LISTS = sh(t"""\
for pod in $(crictl pods --quiet --state ready --namespace kube-system --label k8s-app=kube-dns); do
  list=/var/lib/containerd/io.containerd.grpc.v1.cri/sandboxes/$pod/resolv.conf
""")
"""The head of a shell loop over the node's CoreDNS pods. `$list` is the resolv.conf that `$pod` started with."""

MAX_NAMESERVERS = 3
"""The maximum number of name servers that the resolver and the kubelet use (resolv.conf(5))."""

_SCRIPT = sh(t"""\
list() {{ printf '\\nlist=%s\\n' "$1"; shift; cat /dev/null "$@"; }}
list own {RESOLV_CONF}
list resolved {RESOLVED}
if systemctl is-active --quiet dnsmasq; then
  set -- /etc/dnsmasq.conf /etc/dnsmasq.d/*
  list dnsmasq
  sed -nE 's/^ *server=([0-9.]+)(#53)? *$/nameserver \\1/p' "$@"
  list dnsmasq-file $(sed -n 's/^ *resolv-file=//p' "$@") /run/dnsmasq/resolv.conf
fi
list unbound
timeout 2 unbound-control list_forwards | sed -n 's/^\\. IN forward //p' | xargs -rn 1 echo nameserver
list network-manager /run/NetworkManager/no-stub-resolv.conf
list resolvconf /run/resolvconf/interface/*
""")
"""Prints each list in resolv.conf format. A resolver's configured upstreams come before those from the network."""


@dataclass(frozen=True, slots=True)
class NameServers:
    """A list of name servers from a resolv.conf."""

    servers: tuple[str, ...] = ()
    other_lines: tuple[str, ...] = ()
    """The `domain`, `search` and `options` lines."""

    @property
    def reachable(self) -> tuple[str, ...]:
        """The name servers that pods can reach. The pod network is IPv4 only, and pods have their own loopback."""
        return tuple(server for server in self.servers if _is_reachable(server))

    @property
    def serves_pods(self) -> bool:
        """Whether pods can use these name servers as is: the first three include a reachable one and no loopback."""
        first = NameServers(self.servers[:MAX_NAMESERVERS])
        return bool(first.reachable) and not any(map(is_loopback, first.servers))


@dataclass(frozen=True, slots=True)
class ResolverLists:
    """A host's DNS servers, by source."""

    resolv_conf: NameServers = NameServers()
    """The servers in the host's resolv.conf."""
    resolved: NameServers = NameServers()
    """The upstream servers of systemd-resolved."""
    upstreams: tuple[str, ...] = ()
    """The upstream servers of a local resolver that pods can reach."""


@dataclass(frozen=True, slots=True)
class Resolver(CommandFact[ResolverLists]):
    """A host's name servers, and the upstreams of its local resolver: dnsmasq, unbound or NetworkManager."""

    command = _SCRIPT

    def value(self, output: bytes) -> ResolverLists:
        lists = {}
        for part in output.decode(errors="replace").split("\nlist=")[1:]:
            name, _, content = part.partition("\n")
            lines = [line.split() for line in content.splitlines()]
            servers = [words[1] for words in lines if words[:1] == ["nameserver"] and len(words) > 1]
            rest = [" ".join(words) for words in lines if words and words[0] in ("domain", "search", "options")]
            lists[name] = NameServers(tuple(dict.fromkeys(servers)), tuple(rest))
        own, resolved = lists.pop("own", NameServers()), lists.pop("resolved", NameServers())
        return ResolverLists(own, resolved, next((entry.reachable for entry in lists.values() if entry.reachable), ()))


@dataclass(frozen=True, slots=True)
class DnsPodServers(CommandFact[tuple[str, ...]]):
    """The name servers that the node's CoreDNS pods have, and that new pods would no longer get from `resolv_conf`."""

    resolv_conf: str

    @property
    def command(self) -> Script:
        return sh(t"cat {self.resolv_conf}; printf '\\0'\n{DNS_POD_LISTS}  cat $list\ndone")

    def value(self, output: bytes) -> tuple[str, ...]:
        current, _, copies = output.decode(errors="replace").partition("\0")
        new, old = (re.findall(r"(?m)^nameserver\s+(\S+)", text) for text in (current, copies))
        return tuple(server for server in dict.fromkeys(old) if server not in new)


def is_loopback(server: str) -> bool:
    """Whether a name server's address is reachable only from the host itself."""
    return server.startswith("127.") or server in ("0.0.0.0", "::", "::1")  # noqa: S104 - equivalent to loopback


def _is_reachable(server: str) -> bool:
    try:
        IPv4Address(server)
    except AddressValueError:
        return False
    return not is_loopback(server)
