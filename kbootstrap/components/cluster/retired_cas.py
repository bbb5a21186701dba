"""Removal of retired CAs from the ConfigMap by which aggregated API servers authenticate their clients.

The apiservers add their CAs to it, but remove one only when it expires (k8s.io/kubernetes, clusterauthenticationtrust).
A restore brings back the CAs of its backup.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api_requests import Request
from kbootstrap.pki.ca import Pki
from kbootstrap.steps.step import Change, Paths, fingerprint, quote

_NAME = "extension-apiserver-authentication"
_CONFIG_MAP = Request(f"/api/v1/namespaces/kube-system/configmaps/{_NAME}")


@dataclass(frozen=True, slots=True)
class RetiredCas:
    """A step that resets the ConfigMap to the cluster's CAs if it has a retired one, or cannot be read."""

    pki: Pki

    def needs(self) -> Sequence[Fact[Any]]:
        return (_CONFIG_MAP,)

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        cas = {"client-ca-file": self.pki.kubernetes, "requestheader-client-ca-file": self.pki.front_proxy}
        response = seen[_CONFIG_MAP]
        found = "".join((response.body.get("data") or {}).get(key, "") for key in cas)
        if response.status == HTTPStatus.OK and not self.pki.rotation.is_retired(found.encode()):
            return None
        patch = json.dumps({"data": {key: ca.certificate.decode(errors="replace") for key, ca in cas.items()}})
        target = f"--namespace=kube-system configmap/{_NAME}"
        return Change(
            title=f"remove retired CAs from ConfigMap kube-system/{_NAME}",
            script=f"{kubectl(f'wait --for=create {target}')} >/dev/null\n"
            + kubectl(f"patch {target} --type=merge --patch={quote(patch)} >/dev/null"),
            fingerprint=fingerprint("retired-cas"),
        )
