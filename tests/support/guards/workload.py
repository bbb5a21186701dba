"""A fake API for pods, budgets and webhooks. It applies the selectors of each query, as the real one does."""

import base64
import gzip
import json
import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from typing import Any
from urllib.parse import parse_qs, urlsplit

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api_query import ApiQuery
from kbootstrap.facts.kubernetes.budgets import DisruptionBudgets
from kbootstrap.facts.kubernetes.pods import PodStates
from kbootstrap.facts.kubernetes.webhooks import Webhooks
from tests.support.fakes import FakeConnection

Object = dict[str, Any]

NEXT_STATE = "the API's next state"


def pod(
    name: str,
    *,
    node: str = "w1",
    kind: str = "ReplicaSet",
    namespace: str = "default",
    labels: Mapping[str, str] | None = None,
    phase: str = "Running",
    deleted: str = "",
    ready: bool = True,
    empty_dirs: str = "",
    owner: str = "",
    waiting: str = "",
    reason: str = "",
) -> str:
    """Build a pod's line. Without a `kind` it has no controller; its label `app` is its name's first word."""
    metadata = {
        "namespace": namespace,
        "name": name,
        "labels": {"app": name.partition("-")[0]} if labels is None else labels,
        "ownerReferences": [{"kind": kind, "name": owner or f"of-{name}", "controller": True}] if kind else [],
        **({"deletionTimestamp": deleted} if deleted else {}),
    }
    spec = {"nodeName": node, "volumes": [{"name": volume, "emptyDir": {}} for volume in empty_dirs.split()]}
    status = {
        "phase": phase,
        "reason": reason,
        "conditions": [{"type": "Ready", "status": str(ready)}],
        "containerStatuses": [{"state": {"waiting": {"reason": why}}} for why in waiting.split()],
    }
    return json.dumps({"metadata": metadata, "spec": spec, "status": status}) + "\n"


def pod_lists(*lists: Sequence[Object]) -> bytes:
    """Return what a host prints for these responses to pod queries."""
    return base64.encodebytes(gzip.compress(_lines(*({"kind": "PodList", "items": items} for items in lists)), mtime=0))


def _is_listed(item: Object, query: str) -> bool:
    url, labels = urlsplit(query), item["metadata"]["labels"]
    options = {key: value for key, [value] in parse_qs(url.query).items()}
    if url.path not in ("/api/v1/pods", f"/api/v1/namespaces/{item['metadata']['namespace']}/pods"):
        return False
    if options.get("fieldSelector") not in (None, f"spec.nodeName={item['spec']['nodeName']}"):
        return False
    rules = re.findall(r"(!?)([\w./-]+)(?:=([\w.-]+)| in \((.*?)\))?", options.get("labelSelector", ""))
    return all(key not in labels if no else labels.get(key) in (one or many).split(",") for no, key, one, many in rules)


def budget(name: str, app: str, allowed: int, namespace: str = "default", healthy: int = 2, **spec: Any) -> Object:
    """Build a PodDisruptionBudget that expects two pods and requires both."""
    return {
        "metadata": {"namespace": namespace, "name": name},
        "spec": {"selector": {"matchLabels": {"app": app}}, **spec},
        "status": {"currentHealthy": healthy, "desiredHealthy": 2, "disruptionsAllowed": allowed, "expectedPods": 2},
    }


def webhook(resources: Sequence[str] = ("pods",), **changed: Any) -> Object:
    """Build a webhook that is served by the Service guard/hook."""
    return {
        "name": "pods.guard.example",
        "clientConfig": {"service": {"namespace": "guard", "name": "hook"}},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": [*resources]}],
        **changed,
    }


OTHERS: Object = {"matchExpressions": [{"key": "name", "operator": "NotIn", "values": ["guard"]}]}
"""A namespaceSelector that excludes the webhook's own namespace."""


def _lines(*objects: Object) -> bytes:
    return b"".join(json.dumps(one).encode() + b"\n" for one in objects)


def admission(*webhooks: Object, service: bool = True) -> bytes:
    """Return the API response with these webhooks and their Service, which selects the pods `hook-…`."""
    hook = {"metadata": {"namespace": "guard", "name": "hook"}, "spec": {"selector": {"app": "hook"}}}
    names = ("default", "guard", "kube-system")
    configuration = {"metadata": {"name": "guard"}, "webhooks": list(webhooks)}
    return _lines(
        {"kind": "MutatingWebhookConfigurationList", "items": None},
        {"kind": "ValidatingWebhookConfigurationList", "items": [configuration] if webhooks else []},
        {"kind": "ServiceList", "items": [hook] if service else []},
        {"kind": "NamespaceList", "items": [{"metadata": {"name": n, "labels": {"name": n}}} for n in names]},
    )


METRICS: Object = {
    "metadata": {"name": "v1beta1.metrics.k8s.io"},
    "spec": {"service": {"namespace": "kube-system", "name": "metrics-server"}},
    "status": {"conditions": [{"type": "Available", "status": "False", "message": "no endpoints"}]},
}


def api(*services: Object) -> bytes:
    """Return the API response with these APIServices."""
    return _lines({"kind": "APIServiceList", "items": [{"metadata": {"name": "v1."}, "spec": {}}, *services]})


def expect_workload(
    host: FakeConnection,
    pods: str | None = "",
    budgets: Sequence[Object] = (),
    webhooks: bytes = admission(),
    services: bytes = api(),
) -> None:
    """Declare the state of the host's API; each further call the next. Without `pods`, it does not list any."""
    host.expect(NEXT_STATE, json.dumps([pods, budgets, webhooks.decode(), services.decode()]))


class FakeApi:
    """Stands in for `read_facts`. A query for a node's pods, or for all, moves on to the next declared state."""

    def __init__(self) -> None:
        self.state: list[Any] = []
        self.sent: set[str] = set()
        """The names of the pods in all responses."""

    def __call__(self, host: FakeConnection, facts: Sequence[Any]) -> Facts:
        if isinstance(facts[0], PodStates) and "/namespaces/" not in facts[0].queries[0]:
            self.state = json.loads(host.run(NEXT_STATE).stdout)
        return Facts({fact: self._value(fact) for fact in facts})

    def _value(self, fact: Any) -> object:
        output = self._output(fact)
        return fact.value(output, datetime.now(UTC)) if isinstance(fact, ApiQuery) else fact.value(output)

    def _output(self, fact: object) -> bytes:
        pods, budgets, webhooks, services = self.state
        if isinstance(fact, PodStates):
            items = [json.loads(line) for line in (pods or "").splitlines()]
            lists = [[item for item in items if _is_listed(item, query)] for query in fact.queries]
            self.sent |= {item["metadata"]["name"] for listed in lists for item in listed}
            return b"" if pods is None else pod_lists(*lists)
        if isinstance(fact, Webhooks):
            lines = webhooks.encode().splitlines(keepends=True)
            return b"".join(lines[: len(fact.queries)])
        return json.dumps({"items": budgets}).encode() if isinstance(fact, DisruptionBudgets) else services.encode()
