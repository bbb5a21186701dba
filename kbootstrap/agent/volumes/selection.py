"""Which volumes a host backs up, the pods that write them, and their hooks."""

from __future__ import annotations

import json
import math
import re
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from kbootstrap.agent.api import list_objects, load_kubeconfig
from kbootstrap.agent.files import Json
from kbootstrap.agent.system import Failure
from kbootstrap.agent.volumes.config import LOCAL_PATH, Config

Objects = Mapping[str, Sequence[Json]]
"""The API's objects, by resource."""
FREEZE_ANNOTATION = "kbootstrap.io/backup-freeze"
_REQUEST_SECONDS = 60
_RESPONSE_SECONDS = 0.5
"""The time that a thawed container gets to respond to its liveness probe."""


class Hook(NamedTuple):
    """The commands of a pod, which come from a tenant. `problem` says why they cannot be run."""

    namespace: str
    pod: str
    uid: str
    node: str
    container: str
    seconds: str
    pre: Sequence[str]
    post: Sequence[str]
    problem: str


class Writer(NamedTuple):
    """A pod that can write to a volume. `tolerance` is the longest freeze that its liveness probes allow."""

    pod: str
    uid: str
    node: str
    may_freeze: bool
    tolerance: float


class Volume(NamedTuple):
    """A PersistentVolume. `problem` says why it cannot be backed up."""

    name: str
    namespace: str
    claim: str
    path: str
    hooks: Sequence[Hook]
    writers: Sequence[Writer]
    warning: str
    problem: str


def read_cluster(config: Config) -> Objects:
    """List what `select_volumes` needs. Raises Failure."""
    # A control-plane host may back up shared volumes, whose pods are on any node.
    more = ("pods", "nodes") if config.control_planes else (f"pods?fieldSelector=spec.nodeName%3D{config.host}",)
    deadline = time.monotonic() + config.api_seconds
    while True:
        try:
            server, context = load_kubeconfig(config.kubeconfig, config.ca)
            return {
                query.partition("?")[0]: list_objects(server, f"/api/v1/{query}", context, _REQUEST_SECONDS)
                for query in ("persistentvolumes", "persistentvolumeclaims", *more)
            }
        except Failure as error:
            if time.monotonic() >= deadline:
                raise Failure(f"the volumes cannot be listed: {error}") from error
        time.sleep(3)


def caretaker(config: Config, objects: Objects) -> str | None:
    """Return the host that handles what belongs to no node: the first ready control-plane host. None on a worker."""
    ready = {node["metadata"]["name"] for node in objects.get("nodes", ()) if _is_ready(node)}
    return min(config.control_planes, key=lambda name: name not in ready, default=None)


def select_volumes(config: Config, objects: Objects) -> Iterator[Volume]:
    """Yield the host's volumes. The caretaker also gets those that belong to no node."""
    responsible = caretaker(config, objects)
    claims = {claim["metadata"]["uid"]: claim["metadata"] for claim in objects["persistentvolumeclaims"]}
    hooks_of: dict[tuple[str, str], list[Hook]] = {}
    writers_of: dict[tuple[str, str], list[Writer]] = {}
    for pod in objects["pods"]:
        for name in _written_claims(pod):
            writers_of.setdefault((pod["metadata"]["namespace"], name), []).append(_writer(pod))
        for name, hook in _hooks(pod):
            hooks_of.setdefault((hook.namespace, name), []).append(hook)
    for volume in objects["persistentvolumes"]:
        spec, annotations = volume["spec"], volume["metadata"].get("annotations", {})
        node, claim = _node_of(spec), claims.get(spec.get("claimRef", {}).get("uid"))
        is_own = config.host == (node if node in config.hosts else responsible)
        if is_own and annotations.get("pv.kubernetes.io/provisioned-by") == LOCAL_PATH and claim and _is_wanted(claim):
            hooks = hooks_of.get((claim["namespace"], claim["name"]), [])
            stranded = f"its node {node} does not back up volumes" if node and node not in config.hosts else ""
            yield Volume(
                name=volume["metadata"]["name"],
                namespace=claim["namespace"],
                claim=claim["name"],
                path=(spec.get("local") or spec.get("hostPath", {})).get("path", ""),
                hooks=hooks,
                writers=writers_of.get((claim["namespace"], claim["name"]), []),
                warning="the claim is being deleted, and ends with its last pod"
                if "deletionTimestamp" in claim
                else "",
                problem=stranded or next((hook.problem for hook in hooks if hook.problem), ""),
            )


def group_by_pods(volumes: Iterable[Volume]) -> list[list[Volume]]:
    """Group the volumes that must be of the same instant, because a pod writes to several."""
    groups: list[list[Volume]] = []
    for volume in volumes:
        pods = set(volume.writers)
        related = [group for group in groups if any(pods.intersection(other.writers) for other in group)]
        groups = [group for group in groups if group not in related]
        groups.append([*(other for group in related for other in group), volume])
    return groups


def _written_claims(pod: Json) -> Iterator[str]:
    spec = pod["spec"]
    if spec.get("nodeName") and pod["status"].get("phase") not in ("Succeeded", "Failed"):
        containers = (*spec["containers"], *spec.get("initContainers", ()), *spec.get("ephemeralContainers", ()))
        mounts = (mount for container in containers for mount in container.get("volumeMounts", ()))
        writable = {mount["name"] for mount in mounts if not mount.get("readOnly")}
        for entry in spec.get("volumes", ()):
            if (
                (claim := entry.get("persistentVolumeClaim"))
                and entry["name"] in writable
                and not claim.get("readOnly")
            ):
                yield claim["claimName"]


def _writer(pod: Json) -> Writer:
    metadata, spec = pod["metadata"], pod["spec"]
    probes = (container.get("livenessProbe") for container in (*spec["containers"], *spec.get("initContainers", ())))
    # A container is restarted when the last of the probes in a row has timed out.
    tolerances = (
        (probe["failureThreshold"] - 1) * probe["periodSeconds"] + probe["timeoutSeconds"] - _RESPONSE_SECONDS
        for probe in filter(None, probes)
    )
    may_freeze = metadata.get("annotations", {}).get(FREEZE_ANNOTATION) != "false"
    return Writer(metadata["name"], metadata["uid"], spec["nodeName"], may_freeze, min(tolerances, default=math.inf))


def _annotation(metadata: Json, name: str, default: str = "") -> str:
    return str(metadata.get("annotations", {}).get(f"kbootstrap.io/{name}", default))


def _is_ready(node: Json) -> bool:
    return any((state["type"], state["status"]) == ("Ready", "True") for state in node["status"].get("conditions", ()))


def _is_wanted(claim: Json) -> bool:
    is_ephemeral = any(owner["kind"] == "Pod" for owner in claim.get("ownerReferences", ()))
    return not is_ephemeral and _annotation(claim, "backup") != "false"


def _node_of(spec: Json) -> str:
    terms = spec.get("nodeAffinity", {}).get("required", {}).get("nodeSelectorTerms", ())
    rules = (rule for term in terms for rule in term.get("matchExpressions", ()) if rule["operator"] == "In")
    return next((str(value) for rule in rules for value in rule["values"]), "")


def _command(text: str) -> list[str]:
    """A JSON array of strings is run as it is, other text by the shell."""
    with suppress(ValueError, RecursionError):
        if isinstance(words := json.loads(text), list) and all(isinstance(word, str) for word in words):
            return words
    return ["sh", "-c", text] if text else []


def _hooks(pod: Json) -> Iterator[tuple[str, Hook]]:
    """Yield each claim of a running pod that has hooks, with them."""
    metadata, spec, name = pod["metadata"], pod["spec"], pod["metadata"]["name"]
    pre, post = (_command(_annotation(metadata, f"backup-{when}-hook")) for when in ("pre", "post"))
    if not (pre or post) or pod["status"].get("phase") != "Running" or "deletionTimestamp" in metadata:
        return
    claims = {
        entry["name"]: entry.get("persistentVolumeClaim", {}).get("claimName") for entry in spec.get("volumes", ())
    }
    containers = [container["name"] for container in (*spec["containers"], *spec.get("initContainers", ()))]
    for claim in set(claims.values()) - {None}:
        users = (
            container["name"]
            for container in spec["containers"]
            if any(claims.get(mount["name"]) == claim for mount in container.get("volumeMounts", ()))
        )
        container = _annotation(metadata, "backup-hook-container", next(users, containers[0]))
        seconds, problem = _annotation(metadata, "backup-hook-timeout", "60"), ""
        if not re.fullmatch("[1-9][0-9]{0,2}", seconds) or int(seconds) > 600:
            problem = f"kbootstrap.io/backup-hook-timeout of pod {name} must be 1 to 600 (seconds)"
        elif container not in containers:
            problem = f"kbootstrap.io/backup-hook-container names no container of pod {name}"
        node = spec.get("nodeName", "")
        yield claim, Hook(metadata["namespace"], name, metadata["uid"], node, container, seconds, pre, post, problem)
