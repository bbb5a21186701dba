"""The entries that `network.cni` names are applied in a phase of their own, and only there."""

from dataclasses import replace

import pytest

from kbootstrap.components.cluster.charts import Uninstall
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.facts.kubernetes.releases import ReleaseKey
from kbootstrap.model.sections.network import Network
from kbootstrap.model.sections.settings import Settings
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.file import Link
from tests.support.golden.contexts import TOPOLOGIES, ctx


def item(api_version, kind, name):
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name, "namespace": "default"}}


def applied(cni):
    """What each component applies, in order: objects and releases by name, and Helm itself."""
    cluster = TOPOLOGIES["vip"]
    settings = Settings(endpoint=cluster.settings.endpoint, network=Network(cni=cni))
    host = ctx(replace(cluster, settings=settings), "cp1")
    manifests = {
        name: (item("example.com/v1", "Pool", f"{name}-pool"), item("v1", "ConfigMap", f"{name}-config"))
        for name in ("shop", "calico")
    }
    releases = tuple(Uninstall(ReleaseKey("default", name), {}) for name in manifests)
    host = replace(
        host, manifests=manifests, charts=releases, artifacts={**host.artifacts, "helm": host.artifacts["kubectl"]}
    )

    def names(step):
        if isinstance(step, InventoryObjects):
            return [key.name for key in step._labeled]
        return [step.key.name] if isinstance(step, Uninstall) else ["helm"] * isinstance(step, Link)

    components = ("pod-network", "inventory-objects", "charts", "custom-objects")
    return [
        " ".join(name for step in COMPONENTS[component].steps(host) for name in names(step)) for component in components
    ]


@pytest.mark.parametrize(
    ("cni", "expected"),
    [
        ("calico", ["calico-config helm calico calico-pool", "shop-config", "shop", "shop-pool"]),
        ("none", ["", "shop-config calico-config", "helm shop calico", "shop-pool calico-pool"]),
    ],
)
def test_each_object_and_release_is_applied_once(cni, expected) -> None:
    assert applied(cni) == expected
