"""Test the leading controller-manager and scheduler. Each item has its own object, so that one fails alone."""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import cast

from kbootstrap.facts.fact import Fact
from kbootstrap.facts.kubernetes.node_reports import NodeReport, NodeReports
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.grouping import named
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.pki.pem import certificates
from kbootstrap.smoke.api import NO_RESPONSE, Object, Tester, TestObjects, get, untested
from kbootstrap.smoke.pods import POD, pause_spec
from kbootstrap.smoke.results import Item, Patience, Result, Verdict

ENDPOINT_SLICE = ("discovery.k8s.io/v1", "EndpointSlice")
ITEMS = (Item.DEPLOYMENT, Item.ENDPOINTS, Item.SCHEDULING)
NO_REPLICA_SET = "no ReplicaSet is created"

MAX_CANDIDATES = 10
"""The nodes that the scheduler may choose. The pod tolerates every taint, also that of a dead node."""

_REPLICA_SET = ("apps/v1", "ReplicaSet")
_ROLE = "kbootstrap.io/smoke-test-role"
_ROOT_CAS = "/api/v1/configmaps?fieldSelector=metadata.name%3Dkube-root-ca.crt&limit=20"
_NO_IMAGE = "registry.invalid/pause:0"
"""These pods need not start."""


def check_controllers(tester: Tester, patience: Patience) -> list[Result]:
    """Test that a Deployment gets its pod, a Service its EndpointSlice, a pod a node, and namespaces the CA."""
    listed = tester.read(NodeReports())
    if listed is None:
        return [Result(item, "", Verdict.UNKNOWN, NO_RESPONSE) for item in ITEMS]
    nodes = [node for node in listed.nodes.values() if node.is_healthy][:MAX_CANDIDATES]
    with tester.objects() as objects:
        responses = dict(zip(ITEMS, objects.create(*_manifests(objects, nodes)), strict=False))
        excused = [untested(item, "", response) for item, response in responses.items() if not response.ok]
        excused += [] if nodes else [Result(Item.SCHEDULING, "", Verdict.EXCUSED, "no node is healthy")]
        created = {item for item, response in responses.items() if response.ok}
        results = patience.settle(lambda: [result for result in _observe(objects) if result.item in created])
    return [*excused, *results, *patience.settle(lambda: [_published_ca(tester)])]  # by now, the leader is at work


def _published_ca(tester: Tester) -> Result:
    """Test that the CA bundles that the leader publishes for pods have a certificate of the cluster's own bundle."""
    [listed] = tester.send(get(_ROOT_CAS))
    own = tester.read(cast("Fact[PathStat | None]", PathState(CA_CERTIFICATE)))
    if not (listed.ok and own and (trusted := _certificates(own.content))):
        return Result(Item.ROOT_CA, "", Verdict.UNKNOWN, listed.error or NO_RESPONSE)
    bundles = {item["metadata"]["namespace"]: item.get("data", {}).get("ca.crt", "") for item in listed.items}
    wrong = [name for name, text in bundles.items() if trusted.isdisjoint(_certificates(text.encode()))]
    return Result.of(Item.ROOT_CA, "", f"kube-root-ca.crt lacks it in {named(wrong)}" if wrong else "")


def _certificates(bundle: bytes) -> set[object]:
    with suppress(ValueError):
        return {*certificates(bundle)}
    return set()


def _manifests(objects: TestObjects, nodes: Sequence[NodeReport]) -> Iterator[Object]:
    """Yield the object of each of ITEMS."""
    labels = {**objects.labels, _ROLE: "replica"}
    gated = pause_spec(_NO_IMAGE, schedulingGates=[{"name": _ROLE}])
    template = {"metadata": {"labels": labels}, "spec": gated}
    yield objects.manifest(
        "apps/v1", "Deployment", "replica", spec={"selector": {"matchLabels": labels}, "template": template}
    )
    yield objects.manifest("v1", "Service", "replica", spec={"clusterIP": "None", "selector": labels})
    terms = [{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node.name]}]} for node in nodes]
    affinity = {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": terms}}}
    if terms:
        absent = [{"name": "absent", "configMap": {"name": objects.prefix}}]  # so that it gets no sandbox
        spec = pause_spec(_NO_IMAGE, affinity=affinity, volumes=absent)
        container = {**spec["containers"][0], "volumeMounts": [{"name": "absent", "mountPath": "/absent"}]}
        yield objects.manifest(*POD, "scheduled", spec={**spec, "containers": [container]})


def _observe(objects: TestObjects) -> Iterator[Result]:
    pods, replica_sets, slices = objects.listed(POD, _REPLICA_SET, ENDPOINT_SLICE)
    if pods is None or replica_sets is None or slices is None:
        kind = "pods" if pods is None else "ReplicaSets" if replica_sets is None else "EndpointSlices"
        yield from (Result(item, "", Verdict.UNKNOWN, f"the API does not list {kind}") for item in ITEMS)
        return
    yield _replicated([pod for pod in pods if _ROLE in pod["metadata"]["labels"]], replica_sets)
    yield Result.of(Item.ENDPOINTS, "", "" if slices else "no EndpointSlice is created")
    yield _scheduled(next((pod for pod in pods if _ROLE not in pod["metadata"]["labels"]), None))


def _condition(item: Object, name: str) -> str:
    """Return the message of an object's condition; empty if it has none."""
    return next(
        (one.get("message", "") for one in item.get("status", {}).get("conditions", ()) if one["type"] == name), ""
    )


def _replicated(pods: Sequence[Object], replica_sets: Sequence[Object]) -> Result:
    if pods or not replica_sets:
        return Result.of(Item.DEPLOYMENT, "", "" if pods else NO_REPLICA_SET)
    if denial := _condition(replica_sets[0], "ReplicaFailure"):
        return Result(Item.DEPLOYMENT, "", Verdict.EXCUSED, denial)  # the controllers have done their part
    return Result.of(Item.DEPLOYMENT, "", "its ReplicaSet gets no pod")


def _scheduled(pod: Object | None) -> Result:
    if pod is None:
        return Result(Item.SCHEDULING, "", Verdict.EXCUSED, "its pod was deleted")
    if pod["spec"].get("nodeName"):
        return Result.of(Item.SCHEDULING, "", "")
    reason = _condition(pod, "PodScheduled")
    if "Too many pods" in reason or "Insufficient" in reason:
        return Result(Item.SCHEDULING, "", Verdict.EXCUSED, reason)
    return Result.of(Item.SCHEDULING, "", reason or "no scheduler has looked at a pod for default-scheduler")
