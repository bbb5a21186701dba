"""Compare the pods of each controller before and after work on a host. Pure."""

from collections.abc import Collection, Mapping
from typing import Self

from pydantic import BaseModel

from kbootstrap.facts.kubernetes.pods import PodState
from kbootstrap.grouping import grouped

_SERVICE_KINDS = ("DaemonSet", "ReplicaSet", "ReplicationController", "StatefulSet")
"""Owner kinds whose pods never complete. One that exits with 0 in a node's shutdown is `Succeeded` all the same."""


class Baseline(BaseModel):
    """The pods before a run began its work on a host: how to list them, and their state by owner."""

    run: str
    queries: tuple[str, ...]
    unhealthy: Mapping[str, int]
    replicas: Mapping[str, int] = {}
    """The number of pods that had not failed. The records of 0.6.0 lack this and `failed`."""
    failed: Mapping[str, frozenset[str]] = {}
    """The names of failed pods. They stay in the API long after they were replaced."""
    deleted: tuple[PodState, ...] = ()
    """Failed pods that kbootstrap has deleted since. They too count until they are replaced."""

    @classmethod
    def of(cls, run: str, queries: tuple[str, ...], pods: Collection[PodState]) -> Self:
        owned = grouped(pods, _owner)
        return cls(
            run=run,
            queries=queries,
            unhealthy={owner: sum(pod.unhealthy for pod in _replicas(group)) for owner, group in owned.items()},
            replicas={owner: len(_replicas(group)) for owner, group in owned.items()},
            failed={owner: frozenset(pod.name for pod in group if _has_failed(pod)) for owner, group in owned.items()},
        )

    def extending(self, earlier: "Baseline") -> "Baseline":
        """Return this baseline, with the state that an earlier run recorded for the owners that it knew."""
        return Baseline(
            run=self.run,
            queries=tuple(dict.fromkeys((*self.queries, *earlier.queries))),
            unhealthy={**self.unhealthy, **earlier.unhealthy},
            replicas={**self.replicas, **{owner: earlier.replicas.get(owner, 1) for owner in earlier.unhealthy}},
            deleted=earlier.deleted,
            failed={**self.failed, **{owner: earlier.failed.get(owner, frozenset()) for owner in earlier.unhealthy}},
        )

    def newly_unhealthy(self, pods: Collection[PodState]) -> list[PodState]:
        """Return the unhealthy pods of each owner that has more of them than before. New owners are ignored.

        Counts are compared because a rescheduled pod gets a new name. A failed pod counts until it is replaced.
        """
        worse = []
        for owner, group in grouped((*pods, *self.deleted), _owner).items():
            replicas = _replicas(group)
            missing = max(0, self.replicas.get(owner, 1) - len(replicas))
            failed = [pod for pod in group if _has_failed(pod) and pod.name not in self.failed.get(owner, ())]
            unhealthy = [pod for pod in replicas if pod.unhealthy] + failed[:missing]
            if len(unhealthy) > self.unhealthy.get(owner, len(unhealthy)):
                worse += unhealthy
        return worse


def _has_failed(pod: PodState) -> bool:
    return pod.has_ended if pod.owner_kind in _SERVICE_KINDS else pod.phase == "Failed"


def _replicas(pods: Collection[PodState]) -> list[PodState]:
    return [pod for pod in pods if not (pod.terminating or _has_failed(pod))]


def _owner(pod: PodState) -> str:
    return f"{pod.namespace}/{pod.owner}"
