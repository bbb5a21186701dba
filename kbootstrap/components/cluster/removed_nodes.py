"""Admission policies that keep removed hosts out of the cluster.

A kubelet's certificate cannot be revoked. But without a Node it gets no pods, and the Node authorizer lets it read only
the Secrets of its pods.
"""

import json
from collections.abc import Collection
from dataclasses import dataclass

from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.manifests import apply_objects
from kbootstrap.components.cluster.tenant_admission import binding
from kbootstrap.facts.kubernetes.api import ApiList
from kbootstrap.kube.requests import ApiRequest, Items
from kbootstrap.model.objects.manifests import Object
from kbootstrap.shell import Script, joined, sh

PREFIX = "kbootstrap-removed-"
_API = "admissionregistration.k8s.io/v1"


@dataclass(frozen=True, slots=True)
class RefusedNodes(ApiList[frozenset[str]]):
    """The names of the hosts that may not register."""

    subject = "admission policies"

    requests = (ApiRequest(f"/apis/{_API}/validatingadmissionpolicies"),)

    def from_items(self, listed: Items) -> frozenset[str]:
        names = (item["metadata"]["name"] for item in listed)
        return frozenset(name.removeprefix(PREFIX) for name in names if name.startswith(PREFIX))


def refuse_script(names: Collection[str]) -> Script:
    """Return shell code that denies these hosts' kubelets a Node and a new certificate."""
    return joined(apply_objects([item for policy in map(_policy, names) for item in (policy, binding(policy))]))


def admit_script(name: str) -> Script:
    """Return shell code that lets a host register, whether or not it was refused."""
    kinds = "validatingadmissionpolicybinding,validatingadmissionpolicy"
    return with_retries(kubectl(sh(t"delete {kinds} {PREFIX + name} --ignore-not-found")))


def _policy(name: str) -> Object:
    rule = {
        "apiGroups": ["", "certificates.k8s.io"],
        "apiVersions": ["*"],
        "operations": ["CREATE"],
        "resources": ["nodes", "certificatesigningrequests"],
    }
    validation = {
        "expression": f"request.userInfo.username != {json.dumps(f'system:node:{name}')}",
        "message": f"{name} was removed from the cluster; to add it again, list it in the inventory",
        "reason": "Forbidden",
    }
    return {
        "apiVersion": _API,
        "kind": "ValidatingAdmissionPolicy",
        "metadata": {"name": PREFIX + name},
        "spec": {"failurePolicy": "Fail", "matchConstraints": {"resourceRules": [rule]}, "validations": [validation]},
    }
