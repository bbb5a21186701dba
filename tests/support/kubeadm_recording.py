"""A recorded kubeadm cluster that tests can edit."""

from pathlib import Path

import yaml

from kbootstrap.events import ignore
from kbootstrap.layouts.objects import SystemObjects
from kbootstrap.layouts.setup import Setup
from kbootstrap.model.load import load_document
from kbootstrap.model.yaml.document import parse_document
from kbootstrap.operations.adoption.discover import inventory_value, to_yaml
from kbootstrap.operations.adoption.findings import Findings
from kbootstrap.operations.adoption.obstacles import cluster_obstacles, host_obstacles, object_obstacles
from kbootstrap.operations.adoption.translation import Translation

CP1 = "198.18.193.11"


def load(value):
    return load_document(
        parse_document(to_yaml(value), Path("i.yml")), environ={}, known=None, local=False, emit=ignore
    )


class Recorded:
    def __init__(self):
        found = yaml.safe_load(Path(__file__).with_name("kubeadm.yaml").read_text())
        self.sections, self.named = found["setups"], found["objects"]["named"]
        self.nodes = {node["metadata"]["name"]: node for node in found["objects"]["nodes"]}
        self.pods = found["objects"]["pods"]

    def edit(self, host, section, old, new):
        assert old in self.sections[host][section]
        self.sections[host][section] = self.sections[host][section].replace(old, new)

    def edit_data(self, config_map, old, new):
        data = self.named[f"ConfigMap/{config_map}"]["data"]
        [key] = [key for key, text in data.items() if old in text]
        data[key] = data[key].replace(old, new)

    def add_flags(self, daemon, *flags):
        pod = yaml.safe_load(self.sections["cp1"][f"pod/{daemon}.yaml"])
        pod["spec"]["containers"][0]["command"] += flags
        self.sections["cp1"][f"pod/{daemon}.yaml"] = yaml.safe_dump(pod)

    @property
    def setups(self):
        return {host: Setup(sections) for host, sections in self.sections.items()}

    @property
    def objects(self):
        return SystemObjects(tuple(self.nodes.values()), tuple(self.pods), self.named)

    def inventory(self, etcd=(CP1,), emit=ignore):
        return inventory_value(self.setups["cp1"], self.objects, list(etcd), None, emit)


def draft(recorded, discarded=(), written=None, etcd="3.6.18", is_encrypted=False, **more):
    """Return the translation, and its inventory."""
    value = recorded.inventory() | (written or {})
    names = [CP1, "kubernetes", "api.example.com"]
    found = Findings(recorded.setups, recorded.objects, etcd, names, is_encrypted, **more)
    translation = Translation(load(value), found, discarded)
    return translation, translation.inventory(value)


def translated(*arguments, **more):
    return load(draft(*arguments, **more)[1])


def obstacles(recorded):
    translation, _ = draft(recorded)
    cluster = translation.cluster
    of_hosts = (one for host in cluster.nodes for one in host_obstacles(cluster, host, recorded.setups[host.name]))
    return [
        *cluster_obstacles(cluster),
        *object_obstacles(cluster, recorded.objects),
        *of_hosts,
        *translation.obstacles,
    ]
