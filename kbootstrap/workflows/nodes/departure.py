"""A living host out of its cluster, so that nobody notices: its clients and pods go first, it is reset last."""

from collections.abc import Mapping
from contextlib import ExitStack, suppress

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.engine.lock import new_owner
from kbootstrap.facts.fact import read
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run
from kbootstrap.workflows.converge.playbooks import builtin
from kbootstrap.workflows.guards.catalogue import GUARDS
from kbootstrap.workflows.guards.scene import Scene
from kbootstrap.workflows.hosts.etcd import HAS_DATA, take_out
from kbootstrap.workflows.reset.reset import ready, take_off
from kbootstrap.workflows.reset.steps import Removal


class _Gone(Exception):
    """Ends the work on a host that does not come back: what its guards have done stays done."""


def depart(scene: Scene, connections: Mapping[str, Connection], *, gently: bool = True) -> None:
    """Takes the host out: of proxies, virtual IPs and etcd, its pods off, and everything of kbootstrap's with them.

    The scene has the hosts that serve. `connections` also has those that have lost their data: etcd counts its members.
    Where a budget forbids to move a pod, the host stays as it is. It may be cut short anywhere and run again. If not
    `gently`, nobody waits for its pods and clients.
    """
    with suppress(_Gone), ExitStack() as held:
        for guard in _guards(scene) if gently else ():
            held.enter_context(GUARDS[guard](scene))
        if scene.host.is_etcd or read(scene.own, (HAS_DATA,))[HAS_DATA]:  # it may have lost the role, not its member
            take_out(scene.cluster, connections, {scene.host.name}, scene.emit)
        own = {scene.host.name: scene.own}
        take_off(ready(scene.cluster, own, builtin("reset"), Removal(), Run(new_owner("reset"), scene.emit)))
        raise _Gone


def _guards(scene: Scene) -> tuple[str, ...]:
    """The pods first: where they cannot go, nothing else has changed."""
    away = "apiserver-away" if scene.host.is_etcd else "out-of-balancers"
    return (*(("drained",) if _is_known(scene) else ()), "out-of-lvs", "vips-elsewhere", away)


def _is_known(scene: Scene) -> bool:
    """Whether there is a node of it; a run that was cut short may have deleted it."""
    if not scene.host.is_node:
        return False
    named = scene.api.run(kubectl(f"get node {scene.host.name} --ignore-not-found --output=name"))
    return bool(named.require("the node cannot be read").text.strip())
