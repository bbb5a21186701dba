"""Replica counts of workloads."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.kubernetes.api import parse_responses, request_script
from kbootstrap.facts.kubernetes.nodes import STATUS_TIMEOUT, Replicas, replicas


class Workload(NamedTuple):
    """A Deployment, StatefulSet or DaemonSet; `name` is in kubectl's form, such as deployments/coredns."""

    namespace: str
    name: str


@dataclass(frozen=True, slots=True)
class WorkloadReplicas(CommandFact[Mapping[Workload, Replicas]]):
    """Replica counts of the `workloads` that exist; empty if no apiserver responds. Read on a control-plane host."""

    concurrent = True

    workloads: tuple[Workload, ...]

    @property
    def command(self) -> str:
        paths = [f"/apis/apps/v1/namespaces/{item.namespace}/{item.name}" for item in self.workloads]
        return request_script(paths, seconds=STATUS_TIMEOUT)

    def value(self, output: bytes) -> Mapping[Workload, Replicas]:
        workloads = {}
        for item in parse_responses(output):
            name = f"{item['kind'].lower()}s/{item['metadata']['name']}"
            workloads[Workload(item["metadata"]["namespace"], name)] = replicas(item)
        return workloads
