"""Test inventories, and a helper that loads them and collects their errors and warnings."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from kbootstrap.errors import InvalidInput, Problem
from kbootstrap.events import Note
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.load import load_inventory
from tests.support.golden.contexts import TOPOLOGIES

KNOWN = ("1.35", "1.36")
HEAD = "apiVersion: kbootstrap/v1\ncluster: {name: demo, kubernetes: 1.36.4, endpoint: {vip: 198.18.0.100}}\n"
HOSTS = """\
hosts:
  cp1: {address: 198.18.0.11, roles: [control-plane]}
  cp2: {address: 198.18.0.12, roles: [control-plane]}
  cp3: {address: 198.18.0.13, roles: [control-plane]}
  w1: {address: 198.18.0.21, roles: [worker]}
  w2: {address: 198.18.0.22, roles: [worker]}
"""
BASE = HEAD + HOSTS


CLUSTER = TOPOLOGIES["vip"]


KEY = "age1" + "q" * 58


NETWORK = "network: {pods: [10.244.0.0/16, fd00:10:244::/48], services: [10.96.0.0/16, fd00:10:96::/108]}\n"


class InventoryLoader:
    """Writes an inventory to a directory and loads it."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.file = directory / "inventory.yml"
        self.environ: Mapping[str, str] = {"HOME": str(directory / "home")}

    def load(self, text: str, *, known: Sequence[str] | None = KNOWN, local: bool = True) -> Cluster:
        self.file.write_text(text, encoding="utf-8")
        self.notes: list[Note] = []
        return load_inventory(self.file, environ=self.environ, known=known, local=local, emit=self._note)

    def _note(self, event: object) -> None:
        assert isinstance(event, Note)
        self.notes.append(event)

    def problems(self, text: str, *, local: bool = True) -> list[Problem]:
        """Return the errors of an inventory that must be rejected."""
        try:
            self.load(text, local=local)
        except InvalidInput as error:
            assert error.problems
            return list(error.problems)
        raise AssertionError("this inventory must be refused")

    def problem(self, text: str, *, local: bool = True) -> Problem:
        """Return an inventory's only error."""
        found = self.problems(text, local=local)
        assert len(found) == 1, found
        return found[0]

    def warning(self, text: str) -> str:
        """Return an inventory's only warning."""
        self.load(text)
        assert len(self.notes) == 1, self.notes
        assert self.notes[0].level == "warning"
        return self.notes[0].text


DUAL = re.sub(r"198\.18\.0\.(\d+)", r"[\g<0>, 2001:2::\1]", BASE) + NETWORK


FULL = (
    BASE
    + """\
ssh: {user: admin, port: 22, jump: [a@b:22], host_keys: strict, sudo_password: {env: X}}
groups:
  all: {labels: {a: b}, taints: ["a=b:NoSchedule"], vars: {x: 1}}
  workers: {hosts: ["w*"], roles: [worker], ssh: {port: 23}}
network: {hosts: [198.18.0.0/24], pods: 10.244.0.0/16, services: 10.96.0.0/16, node_ports: 30000-32767}
etcd: {heartbeat_ms: 100, election_ms: 500}
kubelet: {config: {maxPods: 110, list: [1, {a: b}]}, extra_args: {v: 2}}
containerd: {registries: {r.example: {mirrors: ["https://m.example"], username: u, password_file: p}}}
certificates: {days: 365}
"""
)
