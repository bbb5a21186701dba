"""Replica counts of workloads."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from kbootstrap.facts.kubernetes.api import parse_responses
from kbootstrap.facts.kubernetes.api_query import ApiQuery, Get, quick
from kbootstrap.facts.kubernetes.nodes import Replicas, replicas


class Workload(NamedTuple):
    """A Deployment, StatefulSet or DaemonSet; `name` is in kubectl's form, such as deployments/coredns."""

    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class WorkloadReplicas(ApiQuery[Mapping[Workload, Replicas]]):
    """Replica counts of the `workloads` that exist; empty if no apiserver responds. Read on a control-plane host."""

    is_probe = True

    workloads: tuple[Workload, ...]

    @property
    def requests(self) -> Sequence[Get]:
        return quick(*(f"/apis/apps/v1/namespaces/{item.namespace}/{item.name}" for item in self.workloads))

    def value(self, output: bytes, now: datetime) -> Mapping[Workload, Replicas]:
        workloads = {}
        for item in parse_responses(output):
            name = f"{item['kind'].lower()}s/{item['metadata']['name']}"
            workloads[Workload(item["metadata"]["namespace"], name)] = replicas(item)
        return workloads
