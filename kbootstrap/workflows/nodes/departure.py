"""A living host out of its cluster, so that nobody notices: its clients and pods go first, it is reset last."""

from collections.abc import Mapping
from contextlib import ExitStack, suppress

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.engine.lock import new_owner
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.facts.fact import read
from kbootstrap.facts.paths import PathState
from kbootstrap.pki import paths
from kbootstrap.pki.rotation import exclusive_keys, parse_valid
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.converge.apply import Run
from kbootstrap.workflows.converge.playbooks import builtin
from kbootstrap.workflows.guards.catalogue import GUARDS
from kbootstrap.workflows.guards.scene import Scene
from kbootstrap.workflows.hosts.etcd import HAS_DATA, take_out
from kbootstrap.workflows.hosts.parallel import on_all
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
    _require_keys_elsewhere(scene, connections)
    with suppress(_Gone), ExitStack() as held:
        for guard in _guards(scene) if gently else ():
            held.enter_context(GUARDS[guard](scene))
        if scene.host.is_etcd or read(scene.own, (HAS_DATA,))[HAS_DATA]:  # it may have lost the role, not its member
            take_out(scene.cluster, connections, {scene.host.name}, scene.emit)
        own = {scene.host.name: scene.own}
        take_off(ready(scene.cluster, own, builtin("reset"), Removal(), Run(new_owner("reset"), scene.emit)))
        raise _Gone


def _require_keys_elsewhere(scene: Scene, connections: Mapping[str, Connection]) -> None:
    """Raises PreflightFailed if resetting the host would delete the last copy of an encryption key."""
    if not scene.host.is_control_plane:
        return
    file = PathState(paths.ENCRYPTION_CONFIG)
    hosts = {host.name: connections[host.name] for host in scene.cluster.control_planes if host.name in connections}
    configs = parse_valid(on_all(hosts, lambda _name, host: read(host, (file,))[file].content))
    own = configs.pop(scene.host.name, None)
    if own and (keys := exclusive_keys(own, [*configs.values()])):
        raise PreflightFailed(
            f"{scene.host.name} stays as it is: no other control-plane host has all its encryption keys",
            [Problem(f"only {scene.host.name} has {key}", file=str(file.path)) for key in keys],
            hint="`kbootstrap up` copies them to the other hosts in its first phase; then run this command again",
        )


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
