"""What `status` reads, in place of its runtime checks, from a cluster that another tool manages."""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from kbootstrap.errors import Problem
from kbootstrap.facts.fact import CommandFact, Fact, Facts
from kbootstrap.facts.installed.certificates import Expiry, by_expiry
from kbootstrap.facts.kubernetes.api import ApiList
from kbootstrap.facts.kubernetes.dns import LabeledDns
from kbootstrap.facts.kubernetes.nodes import Replicas, replicas
from kbootstrap.facts.network.dns import DnsResponse
from kbootstrap.health.preflight.disks import check_space
from kbootstrap.health.status.dns import dns_responses
from kbootstrap.hosts.foreign_daemons import credential_facts, daemon_facts, restore_obstacles
from kbootstrap.kube.requests import STATUS_TIMEOUT, Items, quick
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.kubeadm import KUBELET_PKI, ClusterKey
from kbootstrap.layouts.setup import IN_ADOPTION
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.validation.consistency import design_flaws
from kbootstrap.pki import paths
from kbootstrap.pki.encryption import IDENTITY, SECRETS, parse_encryption
from kbootstrap.shell import Script, sh
from kbootstrap.transport.timeouts import scaled

_ENCRYPTION = ClusterKey(paths.ENCRYPTION_CONFIG)


@dataclass(frozen=True, slots=True)
class NetworkDaemonSets(ApiList[Mapping[str, Replicas]]):
    """The DaemonSets in the hosts' network, such as kube-proxy and the pod network, by `namespace/name`."""

    subject = "DaemonSets"
    requests = quick("/apis/apps/v1/daemonsets")

    def from_items(self, listed: Items) -> Mapping[str, Replicas]:
        return {
            "{namespace}/{name}".format(**item["metadata"]): replicas({**item, "kind": "DaemonSet"})
            for item in listed
            if item["spec"]["template"]["spec"].get("hostNetwork")
        }


@dataclass(frozen=True, slots=True)
class Addresses(CommandFact[frozenset[str]]):
    """The IPv4 addresses to which the host resolves a name."""

    concurrent = True

    name: str

    @property
    def command(self) -> Script:
        return sh(t"timeout {scaled(STATUS_TIMEOUT)} getent ahostsv4 {self.name} | cut -d' ' -f1")

    def value(self, output: bytes) -> frozenset[str]:
        return frozenset(output.decode(errors="replace").split())


@dataclass(frozen=True, slots=True)
class ForeignChecks:
    """The results of the checks of a cluster that `tool` manages."""

    tool: str
    daemon_sets: Mapping[str, Replicas] | None
    """None if the API did not list them."""
    endpoint_host: str | None
    """The one control-plane host that the endpoint is an address of, if it is."""
    unencrypted: tuple[str, ...]
    """The hosts whose apiservers store Secrets in plain text."""
    expiries: Mapping[str, Expiry]
    """Each host's first certificate to expire among those that nothing renews automatically."""
    in_adoption: tuple[str, ...]
    """The hosts that `adopt` has begun to take over."""
    dns: Mapping[str, tuple[DnsResponse, ...]]
    """The responses to each node's DNS queries; none from any node if the DNS servers are unknown."""
    flaws: Sequence[Problem]
    """Where the cluster breaks kbootstrap's rules for new clusters."""
    peer_urls: frozenset[str]
    obstacles: Sequence[Problem]
    """What would make `restore` refuse."""
    disks: Sequence[Problem] = ()
    """The file systems that are full or read-only."""


def foreign_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host in addition to the basic facts of `status`."""
    yield IN_ADOPTION
    yield from daemon_facts(host)
    if host.is_control_plane:
        yield from (NetworkDaemonSets(), _ENCRYPTION, Addresses(cluster.endpoint_host))


def further_facts(cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, Sequence[Fact[Any]]]:
    """Return the facts of a second round, for the hosts that need one."""
    return {name: [*credential_facts(cluster.host(name), of_host)] for name, of_host in facts.items()}


def foreign_checks(cluster: Cluster, facts: Mapping[str, Facts]) -> ForeignChecks:
    """Evaluate the facts of the hosts that could be read."""
    layout = layout_of(cluster)
    control_planes = {host.name: facts[host.name] for host in cluster.control_planes if host.name in facts}
    expiries = {
        name: [
            expiry for expiry in by_expiry(facts[layout.certificates]) if not expiry.path.is_relative_to(KUBELET_PKI)
        ]
        for name, facts in facts.items()
    }
    daemon_sets = (facts.get(NetworkDaemonSets(), None) for facts in control_planes.values())
    members = (member for facts in facts.values() for member in facts.get(layout.etcd_members, ()))
    return ForeignChecks(
        tool=layout.tool,
        daemon_sets=next((listing for listing in daemon_sets if listing is not None), None),
        endpoint_host=_endpoint_host(cluster, control_planes),
        unencrypted=tuple(name for name, facts in control_planes.items() if is_unencrypted(facts[_ENCRYPTION])),
        expiries={name: of_host[0] for name, of_host in expiries.items() if of_host},
        in_adoption=tuple(name for name, facts in facts.items() if facts[IN_ADOPTION]),
        dns=_dns_responses(cluster, facts),
        obstacles=[
            obstacle
            for name, facts in facts.items()
            if not facts[IN_ADOPTION]
            for obstacle in restore_obstacles(cluster, cluster.host(name), facts)
        ],
        flaws=design_flaws(cluster),
        disks=[
            problem
            for name, of_host in facts.items()
            for problem in check_space(cluster, cluster.host(name), of_host, in_use=True)
        ],
        peer_urls=frozenset(url for member in members for url in member.peer_urls),
    )


def _dns_responses(cluster: Cluster, facts: Mapping[str, Facts]) -> Mapping[str, tuple[DnsResponse, ...]]:
    responses = {name: of_node for name, of_node in dns_responses(cluster, facts).items() if of_node}
    is_known = any(of_host.get(LabeledDns(), None) for of_host in facts.values())
    return responses if is_known else dict.fromkeys(facts, ())


def is_loopback(host: str | None) -> bool:
    """Whether a name or an address means the machine itself."""
    return host in ("localhost", "::1") or (host or "").startswith("127.")


def is_unencrypted(config: bytes) -> bool:
    """Whether an EncryptionConfiguration is known to leave new Secrets in plain text."""
    with suppress(ValueError):
        return parse_encryption(config).providers(SECRETS)[0] == IDENTITY
    return False


def _endpoint_host(cluster: Cluster, control_planes: Mapping[str, Facts]) -> str | None:
    if cluster.settings.endpoint.mode == "local":
        return None
    resolved = (facts[Addresses(cluster.endpoint_host)] for facts in control_planes.values())
    addresses = {ip for ips in resolved for ip in ips if not is_loopback(ip)} or {cluster.endpoint_host}
    return next((host.name for host in cluster.control_planes if {str(host.address)} == addresses), None)
