"""The health of the cluster's pods."""

import json
from collections import Counter
from collections.abc import Collection, Mapping
from dataclasses import dataclass

from kbootstrap.facts.fact import CommandFact

_FIELDS = (
    ".metadata.namespace",
    ".metadata.name",
    ".metadata.ownerReferences[?(@.controller==true)].kind",
    ".metadata.ownerReferences[?(@.controller==true)].name",
    ".spec.nodeName",
    ".status.phase",
    ".metadata.deletionTimestamp",
    '.status.conditions[?(@.type=="Ready")].status',
    ".status.containerStatuses[*].state.waiting.reason",
    ".metadata.labels",
    ".spec.volumes[?(@.emptyDir)].name",
)
_JSONPATH = "{range .items[*]}" + '{"\\t"}'.join(f"{{{field}}}" for field in _FIELDS) + '{"\\n"}{end}'
_END = "complete"


@dataclass(frozen=True, slots=True)
class PodState:
    """A pod. `owner` is its controller (`ReplicaSet web-5d8f`) or itself; `waiting` is why its containers wait."""

    namespace: str
    name: str
    owner: str
    node: str
    phase: str
    terminating: bool
    ready: bool
    waiting: str
    labels: str
    """The labels as JSON."""
    empty_dirs: str = ""
    """The names of the pod's emptyDir volumes."""

    @property
    def label_values(self) -> Mapping[str, str]:
        """The pod's labels, parsed from JSON."""
        return dict(json.loads(self.labels))

    @property
    def has_ended(self) -> bool:
        """Whether the pod's containers have terminated and will not restart."""
        return self.phase in ("Succeeded", "Failed")

    @property
    def has_controller(self) -> bool:
        """Whether a controller recreates the pod after it is deleted."""
        return not self.owner.startswith("Pod ")

    @property
    def unhealthy(self) -> bool:
        """Whether the pod is unhealthy: it should be ready but is not."""
        return not (self.ready or self.terminating or self.phase == "Succeeded")

    @property
    def description(self) -> str:
        """A description of an unhealthy pod, for messages."""
        return f"{self.namespace}/{self.name} ({self.waiting or self.phase}{f' on {self.node}' if self.node else ''})"


@dataclass(frozen=True, slots=True)
class PodStates(CommandFact[tuple[PodState, ...] | None]):
    """All pods; None if the API did not respond. `kubectl` is a command preconfigured with a kubeconfig."""

    concurrent = True

    kubectl: str

    @property
    def command(self) -> str:
        return f"{self.kubectl} get pods --all-namespaces --output=jsonpath='{_JSONPATH}' && echo {_END}"

    def value(self, output: bytes) -> tuple[PodState, ...] | None:
        lines = output.decode(errors="replace").splitlines()
        if not lines or lines[-1] != _END:
            return None
        rows = (line.split("\t") for line in lines if line.count("\t") == len(_FIELDS) - 1)
        return tuple(_parse_pod(row) for row in rows)


def _parse_pod(row: list[str]) -> PodState:
    namespace, name, kind, owner, node, phase, deleted, ready, waiting, labels, empty_dirs = row
    return PodState(
        namespace=namespace,
        name=name,
        owner=f"{kind} {owner}" if kind else f"Pod {name}",
        node=node,
        phase=phase,
        terminating=bool(deleted),
        ready=ready == "True",
        waiting=waiting,
        labels=labels or "{}",
        empty_dirs=empty_dirs,
    )


def newly_unhealthy(before: Collection[PodState], now: Collection[PodState]) -> list[PodState]:
    """Return the unhealthy pods of each controller that has more unhealthy pods `now` than `before`.

    Counts are compared because a rescheduled pod gets a new name. Controllers with no pods before are new, and ignored.
    """
    known = {_owner(pod) for pod in before}
    more = Counter(_owner(pod) for pod in now if pod.unhealthy) - Counter(
        _owner(pod) for pod in before if pod.unhealthy
    )
    return [pod for pod in now if pod.unhealthy and _owner(pod) in known and _owner(pod) in more]


def _owner(pod: PodState) -> tuple[str, str]:
    return (pod.namespace, pod.owner)
