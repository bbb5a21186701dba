"""Whether the cluster does its work, whatever the state of its parts. Nothing here changes the cluster."""

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from math import ceil
from typing import Any

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.facts.fact import Fact, Facts, first_reason
from kbootstrap.facts.kubernetes.admission import NEW_LEASE, NEW_POD, Admission, WebhookOrigin, WebhookOrigins
from kbootstrap.facts.kubernetes.leases import LeaseAges, Leases
from kbootstrap.facts.kubernetes.pending import NewestSandboxes, PodWarnings, StuckPod, StuckPods
from kbootstrap.facts.kubernetes.reach import KubeletAccess, SecretsError
from kbootstrap.facts.system.restarts import LastError
from kbootstrap.model.cluster import Cluster, Host

DRY_RUNS = (NEW_LEASE, NEW_POD)
MAX_EXAMINED = 20
"""How many kubelets each apiserver is asked for, and how many objects of each kind are examined for evidence."""

_IGNORED_WEBHOOK = LastError(kube_apiserver.UNIT, 2, "failing open")
"""An apiserver waits for a webhook with the failure policy Ignore until it times out, and only logs that."""


@dataclass(frozen=True, slots=True)
class Outcomes:
    """The cluster's results. None stands for a request without a response."""

    writes: Mapping[str, Admission | None]
    """The response to a write, by control-plane host."""
    pods: Mapping[str, Admission | None]
    """The response to a new pod, by control-plane host."""
    leases: Leases | None = None
    stuck: tuple[StuckPod, ...] | None = None
    webhooks: Mapping[str, WebhookOrigin] = field(default_factory=dict)
    secrets: Mapping[str, str | None] = field(default_factory=dict)
    """Why an apiserver cannot list the Secrets, by control-plane host; empty if it can."""
    kubelets: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    """Why an apiserver cannot reach a kubelet, by control-plane host and node; empty if it can."""
    ignored_webhook: str = ""
    """A webhook that fails without failing the request. Read if a leader's lease is stale."""
    warnings: Mapping[str, str] = field(default_factory=dict)
    newest_sandboxes: Mapping[str, datetime] = field(default_factory=dict)
    request_failure: str = ""
    list_failure: str = ""
    """Why the first dry run or list of Secrets, and the first other list, is None."""


def outcome_facts(cluster: Cluster, host: Host) -> Iterator[Fact[Any]]:
    """The facts to read from a host."""
    if host.is_control_plane:
        yield from DRY_RUNS
        yield SecretsError()
        step = ceil(len(cluster.nodes) / MAX_EXAMINED)
        yield KubeletAccess(
            tuple(node.name for node in cluster.nodes[cluster.control_planes.index(host) % step :: step])
        )
        yield from (LeaseAges(), StuckPods())


def evidence_facts(facts: Facts) -> Iterator[Fact[Any]]:
    """The facts that explain the failures among a host's facts."""
    if any((response := facts.get(fact, None)) and response.webhook for fact in DRY_RUNS):
        yield WebhookOrigins()
    leases = facts.get(LeaseAges(), None)
    if leases and any(name.startswith("kube-") and age.is_stale for name, age in leases.leaders.items()):
        yield from (_IGNORED_WEBHOOK, WebhookOrigins())
    yield from _pod_evidence(facts)


def _of_kind[T](facts: Facts, kind: type[Fact[T]]) -> list[T]:
    return [facts[fact] for fact in facts if isinstance(fact, kind)]


def _pod_evidence(facts: Facts) -> Iterator[Fact[Any]]:
    if bound := [pod for pod in facts.get(StuckPods(), None) or () if pod.node]:
        yield PodWarnings(tuple(dict.fromkeys(pod.namespace for pod in bound))[:MAX_EXAMINED])
        yield NewestSandboxes(tuple(dict.fromkeys(pod.node for pod in bound))[:MAX_EXAMINED])


def outcomes(facts: Mapping[str, Facts]) -> Outcomes:
    """Collect the outcomes from the facts of the hosts that could be read."""
    asked = {name: of_host for name, of_host in facts.items() if NEW_LEASE in of_host}
    lister = next((of_host for of_host in asked.values() if of_host.get(StuckPods(), None) is not None), Facts())
    ignored = re.search(r"failing open ([\w.-]+)", " ".join(one.get(_IGNORED_WEBHOOK, "") for one in asked.values()))
    requests: tuple[Fact[Any], ...] = (*DRY_RUNS, SecretsError())
    unanswered = ((one, fact) for one in asked.values() for fact in requests if one.get(fact, None) is None)
    return Outcomes(
        ignored_webhook=ignored[1] if ignored else "",
        writes={name: of_host[NEW_LEASE] for name, of_host in asked.items()},
        pods={name: of_host.get(NEW_POD, None) for name, of_host in asked.items()},
        leases=next(filter(None, (of_host.get(LeaseAges(), None) for of_host in asked.values())), None),
        stuck=lister.get(StuckPods(), None),
        webhooks={name: at for of_host in asked.values() for name, at in of_host.get(WebhookOrigins(), {}).items()},
        secrets={name: of_host.get(SecretsError(), None) for name, of_host in asked.items()},
        kubelets={name: access for name, of_host in asked.items() for access in _of_kind(of_host, KubeletAccess)},
        request_failure=next(filter(None, (one.reason(fact) for one, fact in unanswered)), ""),
        list_failure=first_reason(asked.values(), LeaseAges(), StuckPods()),
        warnings=next(iter(_of_kind(lister, PodWarnings)), {}),
        newest_sandboxes=next(iter(_of_kind(lister, NewestSandboxes)), {}),
    )
