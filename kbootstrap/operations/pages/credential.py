"""The token for the pages of the stores, which is found without the API."""

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress

from kbootstrap.components.store_auth import mounted_token
from kbootstrap.errors import Advice, CheckFailed, Unreachable
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.masking.text import register_secrets
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.pages.catalogue import AddonPage
from kbootstrap.operations.pages.service import Service, is_refused
from kbootstrap.pki import paths
from kbootstrap.pki.stores import StoreCredential
from kbootstrap.shell import sh
from kbootstrap.steps.deletion import Pattern
from kbootstrap.transport.connection import Connection


def find_token(cluster: Cluster, target: AddonPage, service: Service, nodes: Mapping[str, Connection]) -> str | None:
    """Return a token that the page accepts; None if it asks for none. Raises CheckFailed, Unreachable."""
    if not is_refused(service, target):
        return None
    for token in _candidates(cluster, nodes):
        if not is_refused(service, target, token):
            return token
    raise CheckFailed(
        f"no reachable node has a credential that the add-on {target.addon.name} accepts",
        hint=Advice("{} shows which hosts are down, and {} gives the add-on the cluster's credential", "status", "up"),
    )


def _candidates(cluster: Cluster, nodes: Mapping[str, Connection]) -> Iterator[str]:
    """Yield the tokens of the connected `nodes`, and then those of all others."""
    for node in nodes.values():
        yield from _tokens_of(node)
    with connect_reachable(cluster, [host for host in cluster.nodes if host.name not in nodes]) as (others, _):
        for node in others.values():
            yield from _tokens_of(node)


def _tokens_of(node: Connection) -> list[str]:
    """Return the token that follows from a control-plane host's CA key, and those that the node's pods have mounted."""
    tokens = []
    with suppress(Unreachable):
        with suppress(ValueError):
            tokens.append(StoreCredential.of(node.run(sh(t"cat {paths.CA_KEY}")).stdout).token)
        # As a script, whose output is not logged. Any pod may have a volume of that name.
        mounted = node.run_script(sh(t"awk 1 {Pattern(mounted_token('*'))}")).text
        tokens += re.findall(r"(?m)^[0-9a-f]{64}$", mounted)
    register_secrets(tokens)
    return list(dict.fromkeys(tokens))
