"""The published schema, the reference and the examples agree with the models."""

import json
import re
from pathlib import Path

import pytest
import yaml

from kbootstrap.model.load import load_inventory
from kbootstrap.model.reference import topologies
from kbootstrap.model.reference.markdown import render_reference
from kbootstrap.model.reference.schema import inventory_schema, keys_at, paths_of
from kbootstrap.model.reference.topologies import TOPOLOGIES, InitOptions, inventory_text
from tests.support.inventories import FULL
from tests.support.settings.schema import schema_violations

ROOT = Path(__file__).parents[3]
EXAMPLES = sorted((ROOT / "inventories").glob("*.yml"))


@pytest.mark.parametrize("path", EXAMPLES, ids=lambda path: path.stem)
def test_examples_fit_the_schema_and_are_valid(path: Path) -> None:
    assert schema_violations(yaml.safe_load(path.read_text()), inventory_schema()) == []
    notes: list[object] = []
    load_inventory(path, environ={"HOME": "/home/user"}, local=False, emit=notes.append)
    assert notes == []


def test_a_full_inventory_fits_the_schema() -> None:
    assert schema_violations(yaml.safe_load(FULL), inventory_schema()) == []


@pytest.mark.parametrize(
    ("before", "after"),
    [
        ("kbootstrap/v1", "kbootstrap/v2"),
        ("name: demo, ", ""),
        ("1.36.4", "1.36"),
        ("w1:", "W1:"),
        ("[worker]", "[wroker]"),
        ("port: 22,", "port: 0,"),
        ("certificates:", "certs:"),
        ("address: 198.18.0.11, ", ""),
        ("NoSchedule", "Never"),
        ("strict", "no"),
        ("{env: X}", "hunter2"),
    ],
)
def test_the_schema_refuses(before: str, after: str) -> None:
    assert schema_violations(yaml.safe_load(FULL.replace(before, after)), inventory_schema())


@pytest.mark.parametrize("name", list(TOPOLOGIES))
def test_examples_are_what_init_writes(name: str) -> None:
    assert (ROOT / "inventories" / f"{name}.yml").read_text() == inventory_text(TOPOLOGIES[name], InitOptions())


def test_examples_match_their_descriptions(tmp_path: Path) -> None:
    path = tmp_path / "inventory.yml"
    for name, topology in topologies.TOPOLOGIES.items():
        path.write_text(inventory_text(topology, InitOptions()))
        cluster = load_inventory(path, environ={}, local=False)
        assert len(cluster.control_planes) == topology.control_planes
        assert len(cluster.etcd_members) == (topology.etcd or topology.control_planes)
        assert len(cluster.load_balancers) == topology.load_balancers
        assert cluster.settings.endpoint.mode == topology.endpoint, name


def test_every_commented_line_of_an_example_is_valid_too(tmp_path: Path) -> None:
    text = inventory_text(TOPOLOGIES["ha-workers"], InitOptions())
    uncommented = re.sub(
        r"^( *)# (?=(identity_file|port|jump|host_keys|groups|network|containerd|  gpu)\b)", r"\1", text, flags=re.M
    )
    assert uncommented.count("#") < text.count("#") - 5
    path = tmp_path / "inventory.yml"
    path.write_text(uncommented)
    cluster = load_inventory(path, environ={}, local=False)
    assert cluster.host("w1").labels == {"example.com/gpu": "true"}
    assert cluster.settings.containerd.registries["docker.io"].mirrors


def test_published_files_are_current() -> None:
    hint = "regenerate it with `kbootstrap schema`, or `kbootstrap schema --markdown`"
    assert json.loads((ROOT / "docs/inventory.schema.json").read_text()) == inventory_schema(), hint
    assert (ROOT / "docs/reference/inventory-keys.md").read_text() == render_reference(), hint


def test_guide_mentions_only_existing_keys() -> None:
    text = (ROOT / "docs/reference/inventory.md").read_text()
    blocks = re.findall(r"```yaml\n(.*?)```", text, flags=re.S)
    assert blocks
    for block in blocks:
        part = yaml.safe_load(block)
        schema = {**inventory_schema(), "required": []}
        assert schema_violations(part, schema) == [], block


def test_schema_lookups() -> None:
    assert "address" in keys_at(("hosts", "x"))
    assert keys_at(("hosts",)) == []
    assert keys_at(("no", "such", "place")) == []
    assert keys_at(("hosts", "x", "ssh", "sudo_password")) == ["env", "file"]
    assert list(paths_of("vip")) == ["cluster.endpoint.vip", "load_balancer.instances.*.vip"]
    assert "hosts.*.address" in list(paths_of("address"))
