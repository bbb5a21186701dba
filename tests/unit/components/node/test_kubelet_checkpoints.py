"""Which of the kubelet's checkpoints a change of its configuration removes."""

import pytest

from kbootstrap.components.node.kubelet import CONFIG, DIRECTORY, outdated_checkpoints
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState

CPU, MEMORY = DIRECTORY / "cpu_manager_state", DIRECTORY / "memory_manager_state"
STATIC = {"cpuManagerPolicy": "static"}


def checkpoint(policy):
    return PathStat("file", content=f'{{"policyName":"{policy}","checksum":1}}'.encode()) if policy else ABSENT


@pytest.mark.parametrize(
    ("cpu_policy", "config", "wanted", "removed"),
    [
        ("none", b"", {}, []),
        ("none", b"", STATIC, [CPU]),
        ("static", b"cpuManagerPolicy: static\n", {}, [CPU]),
        ("static", b"cpuManagerPolicy: static\n", STATIC, []),
        ("none", b"", {"memoryManagerPolicy": "Static"}, [MEMORY]),
        ("none", b"", {"memoryManagerPolicy": "None"}, []),
        pytest.param("", b"", STATIC, [], id="new host"),
        pytest.param("static", b"", {}, [], id="set by a flag"),
        pytest.param("static", b"", STATIC, [], id="the configuration was deleted"),
    ],
)
def test_only_a_checkpoint_whose_policy_changes_is_removed(cpu_policy, config, wanted, removed):
    files = {CPU: checkpoint(cpu_policy), MEMORY: checkpoint("None"), CONFIG: PathStat("file", content=config)}
    facts = Facts({PathState(path): state for path, state in files.items()})
    changes = (step.diff(facts, frozenset()) for step in outdated_checkpoints(CONFIG, wanted))
    assert [change.title for change in changes if change] == [f"remove {path}" for path in removed]
