"""Restoring of apiservers that a failed run removed from a proxy's upstream list."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from kbootstrap.components.context import HostContext
from kbootstrap.components.endpoint.health import SCRIPT
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.network.proxies import ProxyUpstreams
from kbootstrap.model.cluster import has_proxy
from kbootstrap.shell import joined, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

READY_SECONDS = 30
"""Timeout for a ready apiserver to pass three checks in a row and rejoin the list, before scaling."""


@dataclass(frozen=True, slots=True)
class RestoreApiservers:
    """Returns apiservers marked for maintenance to this host's proxy. An unready one rejoins once it is ready."""

    seconds: int
    absent: frozenset[str] = frozenset()
    """The addresses of apiservers that a later phase installs, so that waiting for them is futile."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (ProxyUpstreams(SCRIPT),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        out = [server for server in facts[ProxyUpstreams(SCRIPT)] if server.state == "out"]
        if not out:
            return None
        waits = {server.address: 1 if server.address in self.absent else self.seconds for server in out}
        return Change(
            title="put apiservers back into the proxy's list",
            # The marker is removed at once, even if the wait fails: another component repairs an unready apiserver.
            script=joined(sh(t"{SCRIPT} in {address} {seconds} || :") for address, seconds in waits.items()),
            fingerprint=fingerprint("returned", *(server.address for server in out)),
            diff="\n".join(f"{server.address} is out since {server.since}: {server.reason}" for server in out),
        )


def apiserver_upstreams(ctx: HostContext) -> list[Step]:
    """Restore the apiservers that a failed run removed from the host's proxy, if it has one.

    Healthy when `/opt/kbootstrap/libexec/kube-endpoint show` has a line with `in` for every apiserver.
    """
    if not has_proxy(ctx.cluster, ctx.host):
        return []
    absent = frozenset(str(ctx.cluster.host(name).address) for name in ctx.joining)
    return [RestoreApiservers(ctx.cluster.settings.timeouts.scaled(READY_SECONDS), absent)]
