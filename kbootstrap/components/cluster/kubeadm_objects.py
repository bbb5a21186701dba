"""kubeadm's kube-proxy and CoreDNS, which kbootstrap's replace. They return with a backup from before the adoption."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from kbootstrap.components.cluster.kubectl import kubectl, with_retries
from kbootstrap.components.cluster.manifests import MANAGED_SELECTOR
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.api import ApiFact
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.kube.requests import ApiRequest, ApiResponse
from kbootstrap.pki import paths
from kbootstrap.shell import Script, sh
from kbootstrap.steps.step import Change, Paths, fingerprint
from kbootstrap.transport.timeouts import scaled

_SECONDS = 120
_NOT_OURS = MANAGED_SELECTOR.replace("=", "!=")
_NAMES = {"DaemonSet": "kube-proxy", "Deployment": "coredns"}
_HAS_KEYS = Succeeds(sh(t"[ -e {paths.CA_KEY} ]"))


@dataclass(frozen=True, slots=True)
class KubeadmWorkloads(ApiFact[dict[str, bool]]):
    """Whether each of the two exists, by its kind. A kind is missing if the API does not respond."""

    requests = tuple(
        ApiRequest(
            f"/apis/apps/v1/namespaces/kube-system/{kind.lower()}s?"
            + urlencode({"fieldSelector": f"metadata.name={name}", "labelSelector": _NOT_OURS})
        )
        for kind, name in _NAMES.items()
    )

    def value(self, responses: Sequence[ApiResponse]) -> dict[str, bool]:
        return {kind: bool(response.items) for kind, response in zip(_NAMES, responses, strict=True) if response.ok}


@dataclass(frozen=True, slots=True)
class _Removal:
    """A step that deletes one of the two. A restore may plan before the API is up: then the script looks for it."""

    kind: str
    script: Script

    def needs(self) -> Sequence[Fact[Any]]:
        return (KubeadmWorkloads(), _HAS_KEYS)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        exists = facts[KubeadmWorkloads()]
        if not exists.get(self.kind, facts[_HAS_KEYS]):
            return None
        title = f"delete kubeadm's {self.kind} {_NAMES[self.kind]}{'' if self.kind in exists else ', if it exists'}"
        return Change(title, self.script, fingerprint("kubeadm", self.kind))


def _delete(arguments: Script) -> Script:
    command = sh(t"--namespace=kube-system delete --ignore-not-found --timeout={scaled(_SECONDS)}s {arguments}")
    return with_retries(kubectl(command, timeout=_SECONDS))


def _selected(kind: str) -> Script:
    return sh(t"{kind.lower()}s --field-selector=metadata.name={_NAMES[kind]} --selector={_NOT_OURS}")


def remove_kube_proxy(*, wait: bool) -> _Removal:
    """Its rules stay in the kernel, so Services keep working. `wait` for its pods only if all kubelets run."""
    pods = sh(t"pods --selector=k8s-app=kube-proxy --wait={str(wait).lower()}")
    return _Removal("DaemonSet", sh(t"{_delete(_selected('DaemonSet'))}\n{_delete(pods)}"))


RELEASE_COREDNS = _Removal("Deployment", _delete(sh(t"{_selected('Deployment')} --cascade=orphan")))
"""kbootstrap's Deployment then takes over the pods. Applied over kubeadm's, it would be merged with that one."""
