"""Restarts of workloads whose ServiceAccount was deleted and is created again.

A token names its ServiceAccount's UID, so the API rejects the tokens of running pods until the kubelet refreshes them,
up to 48 minutes later. The pods stay ready meanwhile.
"""

from collections.abc import Collection, Iterable, Iterator

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.model.manifests import Object, ObjectKey
from kbootstrap.steps.step import quote

_WORKLOADS = {("apps", kind) for kind in ("Deployment", "DaemonSet", "StatefulSet")}


def token_refreshes(missing: Collection[ObjectKey], live: Iterable[Object]) -> Iterator[str]:
    """Shell that restarts those of the `live` workloads whose ServiceAccount is among the `missing` objects.

    It belongs before the ServiceAccount is created, so that an interrupted run cannot skip it: the controllers
    create the new pods as soon as they can.
    """
    for item in live:
        key = ObjectKey.of(item)
        if key[:2] not in _WORKLOADS or item["spec"].get("paused"):
            continue
        account = item["spec"]["template"]["spec"].get("serviceAccountName", "")
        if ObjectKey("", "ServiceAccount", key.namespace, account) in missing:
            workload = quote(f"{key.kind.lower()}/{key.name}")
            yield kubectl(f"--namespace={quote(key.namespace)} rollout restart {workload} >/dev/null")
