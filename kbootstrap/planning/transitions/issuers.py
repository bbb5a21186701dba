"""Changes of the service account issuers that would make the apiservers reject the tokens of running pods."""

from collections.abc import Iterator, Mapping

from kbootstrap.components.control_plane.kube_apiserver import FLAGS
from kbootstrap.components.node.kubelet import POD_TOKENS
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.installed.flags import Flags
from kbootstrap.facts.installed.tokens import TokenIssuers
from kbootstrap.grouping import named
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.authentication import ISSUER_PREFIX
from kbootstrap.model.sections.service_accounts import ISSUER_FLAG
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_AUDIENCES_FLAG = "api-audiences"
_IN_USE = TokenIssuers(POD_TOKENS.pods)


def issuer_conflicts(cluster: Cluster, flags: Flags) -> Iterator[Problem]:
    """Report that the inventory drops the issuer, or all audiences, of the tokens that an apiserver signs now."""
    running = flags.get(ISSUER_FLAG, ())
    if not running:
        return
    if running[0] in _dropped(cluster, flags):
        yield Problem(f"service_accounts.issuers: pods have tokens from {running[0]}", hint=_keep(cluster, running[0]))
        return
    audiences = ",".join(flags.get(_AUDIENCES_FLAG, ())).split(",") if _AUDIENCES_FLAG in flags else running
    given = cluster.settings.kube_apiserver.flag(_AUDIENCES_FLAG)
    wanted = given.split(",") if given else cluster.token_issuers
    if running[0] in cluster.token_issuers and set(audiences).isdisjoint(wanted):
        hint = f"set {_AUDIENCES_FLAG}: '{','.join((*wanted, audiences[0]))}' there; an hour later, the last one can go"
        yield Problem(f"kube_apiserver.extra_args: pods have tokens for the audience {audiences[0]}", hint=hint)


def require_unused_issuers(cluster: Cluster, connections: Mapping[str, Connection], facts: Mapping[str, Facts]) -> None:
    """Raise PreflightFailed if the inventory drops a former issuer while pods still have its tokens."""
    dropped = {issuer for facts in facts.values() for issuer in _dropped(cluster, facts.get(FLAGS, {}))}
    if not dropped:
        return
    nodes = {host.name: connections[host.name] for host in cluster.nodes if host.name in connections}
    in_use = on_all(nodes, lambda _name, node: read_facts(node, (_IN_USE,))[_IN_USE])
    problems = [
        Problem(
            f"service_accounts.issuers: pods on {named(hosts)} have tokens from {issuer}",
            hint=f"wait until the kubelets have renewed them, usually for an hour, or restart those kubelets; "
            f"meanwhile, {_keep(cluster, issuer)}",
        )
        for issuer in sorted(dropped)
        if (hosts := [name for name, issuers in in_use.items() if issuer in issuers])
    ]
    if problems:
        raise PreflightFailed("the apiservers would reject the tokens of running pods", problems)


def _dropped(cluster: Cluster, flags: Flags) -> set[str]:
    """The issuers that only the running apiserver accepts. Those of domains are left to `network.former_domains`."""
    running = flags.get(ISSUER_FLAG, ())
    return {
        issuer for issuer in running if issuer not in cluster.token_issuers and not issuer.startswith(ISSUER_PREFIX)
    }


def _keep(cluster: Cluster, issuer: str) -> str:
    listed = ", ".join((*(cluster.settings.service_accounts.issuers or cluster.token_issuers[:1]), issuer))
    return f"set `service_accounts: {{issuers: [{listed}]}}`: new tokens get the first, and the last stays valid"
