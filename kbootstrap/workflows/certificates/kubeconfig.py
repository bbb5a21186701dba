"""`kubeconfig`: access to the cluster for a person, signed with the authority that its hosts hold."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from kbootstrap.errors import CheckFailed, HostsFailed
from kbootstrap.facts.fact import read
from kbootstrap.facts.paths import PathState
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths
from kbootstrap.pki.authority import Authority
from kbootstrap.pki.issue import issue
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.access import reached


@dataclass(frozen=True, slots=True)
class Wanted:
    """Who the kubeconfig is for (a user and groups, as RBAC knows them), and for how long.

    `name` is what the cluster is called in it, if not as in the inventory; each of the `namespaces` gets a context.
    """

    user: str
    groups: tuple[str, ...]
    lifetime: timedelta
    name: str | None = None
    namespaces: tuple[str, ...] = ()


def make_kubeconfig(cluster: Cluster, wanted: Wanted) -> str:
    """A kubeconfig with a new client certificate; its server is the cluster's endpoint.

    The user's entry is called after the cluster, too: every cluster has a kubernetes-admin, and of several entries with
    one name kubectl takes the first.
    """
    name = wanted.name or cluster.name
    authority = _authority(cluster)
    spec = CertificateSpec(wanted.user, wanted.groups, client=True)
    certificate, key = issue(authority, spec, datetime.now(UTC), wanted.lifetime / timedelta(days=1))
    return kubeconfig_text(
        server_url=f"https://{cluster.endpoint_host}:{cluster.settings.endpoint.port}",
        cluster_name=name,
        user=wanted.user,
        entry=f"{wanted.user}@{name}",
        authority=authority.certificate,
        certificate=certificate,
        key=key,
        namespaces=wanted.namespaces,
    )


def _authority(cluster: Cluster) -> Authority:
    """From the first control-plane host that has it."""
    with reached(cluster, cluster.control_planes) as (connections, failures):
        for connection in connections.values():
            if (found := _authority_on(connection)) is not None:
                return found
        reached_any = bool(connections)
    if not reached_any:
        raise HostsFailed("no control-plane host can be reached", list(failures.values()))
    raise CheckFailed(
        "no control-plane host has the cluster's authority",
        hint="is there a cluster yet? `kbootstrap up` makes it",
    )


def _authority_on(connection: Connection) -> Authority | None:
    certificate, key = PathState(paths.CA_CERTIFICATE), PathState(paths.CA_KEY)
    seen = read(connection, (certificate, key))
    authority = Authority(seen[certificate].content, seen[key].content)
    try:
        return authority if authority.signer else None
    except ValueError:  # missing or damaged here; another host may have it
        return None
