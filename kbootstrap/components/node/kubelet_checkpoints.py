"""The checkpoints of the kubelet's CPU and memory managers. The kubelet exits if one is from another policy."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.steps.file import Absent
from kbootstrap.steps.step import Change, Paths, Step, Undo

_FILES = {"cpuManagerPolicy": "cpu_manager_state", "memoryManagerPolicy": "memory_manager_state"}


def outdated_checkpoints(config: PurePosixPath, wanted: Mapping[str, Any]) -> list[Step]:
    """Return the steps that remove the checkpoints whose policy changes. They precede the write of `config`."""
    return [
        OutdatedCheckpoint(config.with_name(name), config, key, str(wanted.get(key) or "none").lower())
        for key, name in _FILES.items()
    ]


@dataclass(frozen=True, slots=True)
class OutdatedCheckpoint:
    """A checkpoint to remove when `key` in the file `config` is about to become `policy`."""

    checkpoint: PurePosixPath
    config: PurePosixPath
    key: str
    policy: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.checkpoint), PathState(self.config))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        # The configuration must change too: a flag or a drop-in may have set the checkpoint's policy.
        in_use = (_policy(facts, self.checkpoint, "policyName"), _policy(facts, self.config, self.key))
        change = None if self.policy in in_use else Absent(self.checkpoint).diff(facts, touched)
        return change and replace(change, undo=Undo(script=change.script))  # by then, it is of the new policy


def _policy(facts: Facts, path: PurePosixPath, key: str) -> str:
    """Return the value of a key in a JSON or YAML file, in lowercase, or the default policy."""
    found = re.search(rf"""{key}"?: *["']?(\w+)""", facts[PathState(path)].content.decode(errors="replace"))
    return found[1].lower() if found else "none"
