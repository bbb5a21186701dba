"""PersistentVolumeClaims whose volumes were on the disks of lost hosts."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass

from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.events import Note, Sink, reported_phase
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.volumes import LocalVolume
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import enabled_addons
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.timeouts import scale_assignment, scaled

DELETION_SECONDS = 120
"""The timeout to delete a claim. No scheduled pod may use it, and a new controller-manager may need to be elected."""


@dataclass(frozen=True, slots=True)
class LostClaim:
    """A PersistentVolumeClaim whose node is lost. It is recreated empty only if it belongs to an add-on."""

    volume: LocalVolume
    of_addon: bool
    is_on_host: bool = False
    """Whether a host with the node's name responds, and has the data."""

    def __str__(self) -> str:
        volume = self.volume
        where = f"{'stays' if self.is_on_host else 'was'} on {', '.join(sorted(volume.nodes))}"
        lost = f"the data of the claim {volume.namespace}/{volume.claim} {where}"
        if self.of_addon:
            return f"{lost}: its add-on gets a new, empty volume"
        return (
            f"{lost}: its pod cannot work until you restore the data, or delete the claim"
            f" (`kubectl -n {volume.namespace} delete pvc {volume.claim} --wait=false`) and then the pod"
        )


def lost_claims(
    cluster: Cluster, volumes: Sequence[LocalVolume], nodes: Collection[str], connections: Mapping[str, Connection]
) -> tuple[LostClaim, ...]:
    """Return the claims with a volume only on these `nodes`, and whether one of their hosts still has its data."""
    return tuple(
        LostClaim(
            volume,
            _is_of_addon(cluster, volume),
            any(_has_data(connections[name], volume) for name in volume.nodes if name in connections),
        )
        for volume in volumes
        if volume.nodes <= {*nodes}
    )


def _has_data(host: Connection, volume: LocalVolume) -> bool:
    """Whether the volume's data is still on the host, e.g. on a kept disk. True for a volume without a path."""
    path = volume.path
    is_empty = Succeeds(sh(t'[ ! -e {path} ] || {{ [ -d {path} ] && files=$(ls -A {path}) && [ -z "$files" ]; }}'))
    return not volume.path or not read_facts(host, (is_empty,))[is_empty]


def _is_of_addon(cluster: Cluster, volume: LocalVolume) -> bool:
    """Whether an add-on's StatefulSet created the volume's claim, from its volumeClaimTemplate `data`."""
    owner, _, ordinal = volume.claim.removeprefix("data-").rpartition("-")
    return (volume.claim.startswith("data-") and ordinal.isdigit()) and any(
        item.addon.namespace == volume.namespace and f"statefulsets/{owner}" in item.addon.ready
        for item in enabled_addons(cluster.settings.addons)
    )


def recreate_claims(
    cluster: Cluster, connections: Mapping[str, Connection], lost: Sequence[LostClaim], emit: Sink
) -> None:
    """Warn about the lost claims, and delete those of add-ons so that their StatefulSets recreate them.

    The nodes must have been deleted, with their pods. Raises CommandFailed.
    """
    for item in lost:
        emit(Note(str(item), level="warning"))
    volumes = [item.volume for item in lost if item.of_addon]
    if not volumes:
        return
    api_host = next(host.name for host in cluster.control_planes if host.name in connections)
    api = connections[api_host]
    commands = (with_retries(command) for volume in volumes for command in _delete_commands(volume))
    script = joined((scale_assignment(api.scale), *commands))
    with reported_phase(emit, "lost-volumes", api_host):
        result = api.run_script(script, timeout=len(volumes) * 2 * DELETION_SECONDS * api.scale)
        result.require("the add-ons' lost claims cannot be deleted", hint="run the same command again")


def _delete_commands(volume: LocalVolume) -> list[Script]:
    """Return the kubectl commands that delete a lost volume's PVC, PV and pod.

    The pod goes last: it waits for the lost volume, and its successor gets a new claim.
    """
    delete = sh(t"--namespace={volume.namespace} delete --ignore-not-found")
    return [
        kubectl(sh(t"{delete} pvc {volume.claim} --timeout={scaled(DELETION_SECONDS)}s"), timeout=DELETION_SECONDS),
        kubectl(sh(t"delete --ignore-not-found pv {volume.name} --wait=false")),
        kubectl(sh(t"{delete} pod {volume.claim.removeprefix('data-')} --wait=false")),
    ]
