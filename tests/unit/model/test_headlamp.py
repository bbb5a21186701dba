"""The values that the add-on headlamp gives its chart."""

import pytest

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.cluster import addon_files
from kbootstrap.model.sections.addons import PART_OF, known_addons
from tests.support.settings.addons import with_all_addons


@pytest.mark.parametrize(("topology", "replicas"), [("addons", 2), ("single", 1)])
def test_values(topology: str, replicas: int) -> None:
    cluster = with_all_addons(topology)
    values = addon_files.charts(cluster, load_catalogue().release(cluster.kubernetes))["headlamp"].values
    assert values["clusterRoleBinding"] == {"create": False}, "the chart's default is cluster-admin"
    assert values["config"]["unsafeUseServiceAccountToken"] is False
    assert values["service"] == {"port": known_addons()["headlamp"].pages["console"].port}
    assert values["podLabels"] == {PART_OF: "headlamp"}
    assert (values["replicaCount"], values["topologySpreadConstraints"][0]["minDomains"]) == (replicas, replicas)
    assert (set(values["resources"]["requests"]), set(values["resources"]["limits"])) == ({"cpu", "memory"}, {"memory"})
