"""Remove a host's member from the etcd cluster before its etcd is stopped permanently."""

from collections.abc import Iterator
from contextlib import contextmanager

from kbootstrap.components.etcd.members import RETRY_HINT, query_members, remove_members
from kbootstrap.errors import CheckFailed
from kbootstrap.guards.context import GuardContext


@contextmanager
def etcd_member_removed(ctx: GuardContext) -> Iterator[None]:
    """Remove the host's etcd member, if any. A healthy one leaves only if all remaining members are healthy voters."""
    name = ctx.host.name
    healthy = {member.host for member in query_members(ctx.cluster, ctx.connections) if member.is_healthy_voter}
    missing = [host.name for host in ctx.cluster.etcd_members if host.name not in healthy]
    if name in healthy and missing:
        raise CheckFailed(
            f"cannot remove this host's etcd member while these members are not healthy voters: {', '.join(missing)}",
            host=name,
            hint=RETRY_HINT,
        )
    remove_members(ctx.cluster, ctx.connections, {name}, ctx.emit)
    yield
