"""PodDisruptionBudgets, and which evictions they block."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from kbootstrap.facts.kubernetes.api import ApiList
from kbootstrap.facts.kubernetes.pods import PodState
from kbootstrap.kube.requests import ApiRequest, Items


@dataclass(frozen=True, slots=True)
class DisruptionBudget:
    """A PodDisruptionBudget with its expected, healthy and desired pod counts and its allowed disruptions.

    `evicts_unready` means that unready pods can always be evicted (`unhealthyPodEvictionPolicy: AlwaysAllow`).
    """

    namespace: str
    name: str
    selector: Mapping[str, Any] | None
    healthy: int
    desired: int
    allowed: int
    expected: int = 0
    evicts_unready: bool = False

    def covers(self, pod: PodState) -> bool:
        """Whether this PodDisruptionBudget selects the pod."""
        return pod.namespace == self.namespace and selects(self.selector, pod.labels)

    def blocks_eviction(self, pod: PodState) -> bool:
        """Whether the API would refuse to evict the pod now. Mirrors the logic of the eviction subresource."""
        if self.allowed > 0 or pod.phase != "Running" or pod.terminating or not self.covers(pod):
            return False
        return pod.ready or not (self.evicts_unready or self.healthy >= self.desired > 0)

    @property
    def may_change(self) -> bool:
        """Whether the budget may soon allow more disruptions: its pods are starting or have not been counted yet."""
        return self.healthy < self.expected or not self.expected

    @property
    def description(self) -> str:
        """The budget's name with its required and actual numbers of healthy pods, for messages."""
        return f"{self.namespace}/{self.name} needs {self.desired} healthy pods and has {self.healthy}"


@dataclass(frozen=True, slots=True)
class DisruptionBudgets(ApiList[tuple[DisruptionBudget, ...]]):
    """All PodDisruptionBudgets in the cluster."""

    subject = "PodDisruptionBudgets"
    requests = (ApiRequest("/apis/policy/v1/poddisruptionbudgets"),)

    def from_items(self, listed: Items) -> tuple[DisruptionBudget, ...]:
        return tuple(map(_budget, listed))


def _budget(item: Mapping[str, Any]) -> DisruptionBudget:
    status = item.get("status", {})
    return DisruptionBudget(
        namespace=item["metadata"]["namespace"],
        name=item["metadata"]["name"],
        selector=item["spec"].get("selector"),
        healthy=status.get("currentHealthy", 0),
        desired=status.get("desiredHealthy", 0),
        allowed=status.get("disruptionsAllowed", 0),
        expected=status.get("expectedPods", 0),
        evicts_unready=item["spec"].get("unhealthyPodEvictionPolicy") == "AlwaysAllow",
    )


def selects(selector: Mapping[str, Any] | None, labels: Mapping[str, str]) -> bool:
    """Whether a label selector matches these labels. As in policy/v1, an empty one matches all, and None nothing."""
    if selector is None:
        return False
    wanted = selector.get("matchLabels") or {}
    return all(labels.get(key) == value for key, value in wanted.items()) and all(
        _meets(rule, labels) for rule in selector.get("matchExpressions") or ()
    )


def _meets(rule: Mapping[str, Any], labels: Mapping[str, str]) -> bool:
    key, values = rule["key"], rule.get("values") or []
    match rule["operator"]:
        case "In":
            return labels.get(key) in values
        case "NotIn":
            return labels.get(key) not in values
        case "Exists":
            return key in labels
        case _:  # DoesNotExist
            return key not in labels
