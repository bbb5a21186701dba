"""Admission with a real apiserver: the names of its plugins, and the add-ons under `pod_security: restricted`."""

import json
import re
import subprocess
from typing import get_args

import pytest

from kbootstrap.components.cluster.additions import inventory_objects
from kbootstrap.components.cluster.inventory_objects import InventoryObjects
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.control_plane.apiserver_config import EXEMPT_NAMESPACE
from kbootstrap.model.sections.admission import Plugin
from kbootstrap.shell import Script
from tests.support.contracts.cached import program
from tests.support.contracts.loopback_cluster import Loopback, made
from tests.support.golden.contexts import TOPOLOGIES, ctx

LEVEL = "pod-security.kubernetes.io"


def test_the_apiserver_has_the_plugins_that_the_inventory_accepts() -> None:
    usage = subprocess.run([program("kube-apiserver"), "--help"], capture_output=True, text=True, check=True).stdout
    [listed, *_] = re.findall(r"list of admission plugins: (.*?)\.", usage)
    assert {*get_args(Plugin)} <= {*listed.split(", ")}


@pytest.mark.parametrize("privileged", [False, True])
def test_only_addons_in_privileged_namespaces_violate_the_restricted_level(
    loopback: Loopback, privileged: bool
) -> None:
    [step] = (one for one in inventory_objects(ctx(TOPOLOGIES["addons"], "cp1")) if isinstance(one, InventoryObjects))
    objects = [item for items in step.entries.values() for item in items]
    labeled = {
        item["metadata"]["name"]
        for item in objects
        if item["metadata"].get("labels", {}).get(f"{LEVEL}/enforce") == "privileged"
    }
    workloads = [
        made(item["kind"], f"strict/a{number}", item["apiVersion"], spec=item["spec"])
        for number, item in enumerate(objects)
        if "template" in item.get("spec", {})
        and item["metadata"]["namespace"] != EXEMPT_NAMESPACE
        and (item["metadata"]["namespace"] in labeled) == privileged
    ]
    namespace = made("Namespace", "strict")
    namespace["metadata"]["labels"] = {f"{LEVEL}/warn": "restricted"}
    loopback.kubectl("apply --filename=-", namespace)
    text = "\n".join(map(json.dumps, workloads))
    result = loopback.run_script(f"{kubectl(Script('create --dry-run=server --filename=-'))} <<'END'\n{text}\nEND\n")
    assert result.ok, result.errors
    assert ("would violate PodSecurity" in result.errors) == privileged, result.errors
