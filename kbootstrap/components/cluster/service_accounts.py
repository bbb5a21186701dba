"""Restarts of workloads whose ServiceAccount was deleted and is created again.

A token names its ServiceAccount's UID, so the API rejects the tokens of running pods until the kubelet refreshes them,
up to 48 minutes later. The pods stay ready meanwhile.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.steps.step import quote

_WORKLOADS = {("apps", kind) for kind in ("Deployment", "DaemonSet", "StatefulSet")}


class Restart(NamedTuple):
    """A workload's restart. Its script belongs before the creation of the ServiceAccount, so that an interrupted run
    cannot skip it: the controllers create the new pods as soon as they can.
    """

    script: str
    diff: str


def token_refreshes(missing: Collection[ObjectKey], live: Iterable[Object]) -> list[Restart]:
    """The restarts of those `live` workloads whose ServiceAccount is among the `missing` objects."""
    return [_restart(key) for key, account in _accounts(live) if account in missing]


def _accounts(live: Iterable[Object]) -> Iterator[tuple[ObjectKey, ObjectKey]]:
    for item in live:
        key = ObjectKey.of(item)
        if key[:2] in _WORKLOADS and not item["spec"].get("paused"):
            name = item["spec"]["template"]["spec"].get("serviceAccountName", "")
            yield key, ObjectKey("", "ServiceAccount", key.namespace, name)


def _restart(key: ObjectKey) -> Restart:
    workload = quote(f"{key.kind.lower()}/{key.name}")
    return Restart(
        kubectl(f"--namespace={quote(key.namespace)} rollout restart {workload} >/dev/null"),
        f"restart {key}: its ServiceAccount is recreated, and its pods need new tokens",
    )
