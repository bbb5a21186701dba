"""Name the NetworkPolicies and tenants that nothing enforces."""

from collections.abc import Iterator

from kbootstrap.components.cluster.policy_default import KEY
from kbootstrap.errors import Advice, Problem
from kbootstrap.grouping import named
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.addons import implies_kube_router
from kbootstrap.model.sections.settings import Settings

_ENABLE = Advice(f"set `{KEY}` to true, then run {{}}", "up")


def unisolated_tenants(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report tenants on flannel without kube-router. `validate` warns if that is not known of another pod network."""
    if settings.tenants and settings.network.cni == "flannel" and not status.defaults.enforces_policies:
        what = f"nothing enforces their NetworkPolicies, so the pods of {named(settings.tenants)} reach all others"
        yield Problem.of("tenants", "tenants-not-isolated", what, _ENABLE)


def ignored_policies(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report the policies that have no effect, and a default that the cluster has yet to get."""
    network, names = settings.network, status.defaults.ignored_policies
    is_default = implies_kube_router(settings.addons)
    if status.defaults.enforces_policies or not (names or is_default):
        return
    if network.moves_to_cilium:
        what = f"the nodes that have moved to Cilium do not enforce {named(names) or 'them'}"
        advice = Advice("when all have moved, remove `network.former_cni`, then run {}", "up")
    elif is_default:
        what = f"nothing enforces {named(names) or 'them yet'}"
        advice = Advice("{} installs kube-router, or says why it does not", "up")
    elif network.cni == "flannel":
        what, advice = f"nothing enforces {named(names)}", _ENABLE
    else:
        what = f"it is not known whether your pod network enforces {named(names)}"
        advice = "if it does, set `network.enforces_policies` to true; otherwise, " + _ENABLE
    yield Problem.of("NetworkPolicies", "policies-not-enforced", what, advice)
