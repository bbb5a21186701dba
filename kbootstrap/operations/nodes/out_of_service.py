"""Set and remove a node's out-of-service taint. The taint is the only record of a fence."""

import json
from collections.abc import Sequence

from kbootstrap.components.cluster.kubectl import REQUEST_TIMEOUT
from kbootstrap.errors import Advice, CheckFailed, KbootstrapError
from kbootstrap.facts.kubernetes.fencing import BoundPod, NodeDetail, NodeDetails
from kbootstrap.facts.kubernetes.nodes import OUT_OF_SERVICE
from kbootstrap.guards.context import GuardContext
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.kube.requests import ApiRequest, send
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.shell import sh
from kbootstrap.transport.connection import Connection
from kbootstrap.waiting import retry

API_SECONDS = 90.0
"""The timeout for each step. etcd and the controller-manager may first have to elect new leaders."""
PAUSE_SECONDS = 1.0


def read_node(ctx: GuardContext) -> tuple[Connection, NodeDetail]:
    """Return the first control-plane host that reaches the API, and the node's details. Raises CheckFailed."""
    fact = NodeDetails(ctx.host.name)
    for name, api in ctx.connections_to(ctx.cluster.control_planes).items():
        facts = gather_facts_over(ctx.cluster, {name: api}, lambda _host: (fact,)).seen
        if facts and (detail := facts[name][fact]):
            return api, detail
    raise CheckFailed(
        f"no control-plane host can read the node {ctx.host.name} from the API",
        hint=Advice("{} shows why", "status"),
        code="endpoint-down",
    )


def may_be_fenced(ctx: GuardContext) -> bool:
    """Whether the host's node has the taint, or the API cannot tell."""
    try:
        node = read_node(ctx)[1].node if ctx.host.is_node else None
    except CheckFailed:
        return True
    return node is not None and node.is_fenced


def set_taint(ctx: GuardContext) -> None:
    """Taint the node. Its host must be off."""
    retry(lambda: _taint(ctx, wanted=True), API_SECONDS * ctx.scale, PAUSE_SECONDS, KbootstrapError)


def remove_taint(ctx: GuardContext) -> None:
    """Remove the taint once the pods that it evicts are gone: their volumes may have been detached."""
    wait_for_pods(ctx, force=False)
    retry(lambda: _taint(ctx, wanted=False), API_SECONDS * ctx.scale, PAUSE_SECONDS, KbootstrapError)


def _taint(ctx: GuardContext, *, wanted: bool) -> None:
    api, detail = read_node(ctx)
    if detail.node and detail.node.is_fenced != wanted:
        change = str(OUT_OF_SERVICE) if wanted else f"{OUT_OF_SERVICE.key}:{OUT_OF_SERVICE.effect}-"
        kubectl = sh(t"{layout_of(ctx.cluster).kubectl} --request-timeout={REQUEST_TIMEOUT * ctx.scale:g}s")
        api.run(sh(t"{kubectl} taint node {ctx.host.name} {change}")).require("the node's taints cannot be changed")


def wait_for_pods(ctx: GuardContext, *, force: bool) -> None:
    """Wait until the pods that the taint evicts are gone. Raises CheckFailed.

    `force` deletes those that are terminating. So does the pod garbage collector, but only every 20 s, and only once
    the node is NotReady, which can take another 55 s.
    """
    _, first = retry(lambda: read_node(ctx), API_SECONDS * ctx.scale, PAUSE_SECONDS, KbootstrapError)
    # A controller that sets `nodeName` replaces its pods on the same node without end.
    former = {pod.uid for pod in first.pods if first.node and first.node.is_fenced}

    def require_gone() -> None:
        api, detail = read_node(ctx)
        if left := [pod for pod in detail.pods if pod.uid in former and pod.must_leave]:
            terminating = [pod for pod in left if force and pod.grace_seconds]
            raise CheckFailed(
                f"pods are still on the node: {', '.join(map(str, left))}",
                host=ctx.host.name,
                output=_delete(api, terminating) or None,
                hint="check that a controller-manager leads, and that no admission webhook rejects their deletion",
            )

    retry(require_gone, API_SECONDS * ctx.scale, PAUSE_SECONDS, KbootstrapError)


def _delete(api: Connection, pods: Sequence[BoundPod]) -> str:
    """Force-delete pods by UID, and return the errors. kubectl deletes by name, which a running successor may have."""

    def request(pod: BoundPod) -> ApiRequest:
        options = json.dumps({"gracePeriodSeconds": 0, "preconditions": {"uid": pod.uid}})
        return ApiRequest(f"/api/v1/namespaces/{pod.namespace}/pods/{pod.name}", "DELETE", options, ends_batch=False)

    errors = (response.failure or response.error for response in send(api, *map(request, pods)))
    return "\n".join(filter(None, errors))
