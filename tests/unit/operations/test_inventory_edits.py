"""Commands that edit the inventory leave nothing for the next `up` to do."""

from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.components.etcd.backup import backup
from kbootstrap.hosts.remaining import cluster_without
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.model.yaml.document import read_text
from kbootstrap.model.yaml.edit import replace_text, set_version, text_with_version
from kbootstrap.model.yaml.edit_hosts import without_hosts
from kbootstrap.planning.playbooks import builtin_playbook
from tests.support.e2e.versions import NEWER
from tests.support.golden import contexts
from tests.support.golden.text import host_text

TEXT = """\
cluster: {name: demo, kubernetes: "1.36.4"}  # not 1.35
hosts:
  cp1: {address: 198.18.0.11, roles: [control-plane]}
  w1: {address: 198.18.0.21, roles: [worker]}
"""
BACKUP = {"recipients": ["age1" + "q" * 58]}


def cluster(**section: object) -> Cluster:
    addons = {name: {} for name in ("metrics-server", "local-path", "monitoring", "logs", "network-policies")}
    return contexts.cluster(contexts.TOPOLOGIES["local"].hosts, {"addons": addons, "backup": {**BACKUP, **section}})


def changed_components(before: Cluster, after: Cluster) -> set[str]:
    def texts(of: Cluster) -> dict[str, str]:
        steps = [*contexts.steps(of, "cp1"), ("backup", backup(contexts.ctx(of, "cp1")))]
        return {component[0]: host_text([component]) for component in steps}

    old, new = texts(before), texts(after)
    return {name for name in new if old.get(name) != new[name]}


def components(playbook: str) -> set[str]:
    return {name for phase in builtin_playbook(playbook).phases for name in phase.components}


@pytest.mark.parametrize("raw", [TEXT.encode(), TEXT.replace("\n", "\r\n").encode("utf-16")], ids=["unix", "windows"])
def test_hosts_get_the_edited_inventory(tmp_path: Path, raw: bytes) -> None:
    file, version = tmp_path / "inventory.yml", Version.parse(NEWER)
    file.write_bytes(raw)
    upgraded = text_with_version(read_text(file), version)
    assert set_version(file, version)
    assert upgraded == read_text(file)
    left = cluster_without(replace(cluster(), inventory=upgraded), ["w1"])
    replace_text(file, without_hosts(file, ["w1"]))
    assert left.inventory == read_text(file) != upgraded


@pytest.mark.parametrize("playbook", ["upgrade", "downgrade"])
def test_an_upgrade_runs_every_component_that_depends_on_the_version(playbook: str) -> None:
    changed = changed_components(cluster(), replace(cluster(), kubernetes=Version.parse(NEWER)))
    assert "backup" in changed
    assert changed - components(playbook) == set()


def test_backup_schedule_runs_every_component_that_depends_on_the_schedule() -> None:
    assert changed_components(cluster(), cluster(schedule="daily")) - components("backup") == set()
