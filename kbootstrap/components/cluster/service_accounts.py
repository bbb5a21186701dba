"""Restarts of workloads whose ServiceAccount was deleted and is created again.

A token names its ServiceAccount's UID, so the API rejects the tokens of running pods until the kubelet refreshes them,
up to 48 minutes later. The pods stay ready meanwhile.
"""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.shell import Script, sh

WORKLOADS = {("apps", kind) for kind in ("Deployment", "DaemonSet", "StatefulSet")}


class Restart(NamedTuple):
    """A workload's rollout restart. Run `script` before its ServiceAccount is recreated, so that an interrupted run
    cannot skip the restart: the controllers create the new pods as soon as they can.
    """

    script: Script
    diff: str


def token_refreshes(missing: Collection[ObjectKey], live: Iterable[Object]) -> list[Restart]:
    """The restarts of those `live` workloads whose ServiceAccount is among the `missing` objects."""
    restarts = []
    for item in live:
        key = ObjectKey.of(item)
        if key[:2] not in WORKLOADS or item["spec"].get("paused"):
            continue
        account = item["spec"]["template"]["spec"].get("serviceAccountName", "")
        if ObjectKey("", "ServiceAccount", key.namespace, account) in missing:
            workload = f"{key.kind.lower()}/{key.name}"
            script = with_retries(kubectl(sh(t"--namespace={key.namespace} rollout restart {workload}")))
            diff = f"restart {key}: its ServiceAccount is recreated, and its pods need new tokens"
            restarts.append(Restart(script, diff))
    return restarts
