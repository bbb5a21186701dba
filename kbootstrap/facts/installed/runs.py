"""A host's record of kbootstrap runs: the journal and the lock."""

from dataclasses import dataclass

from kbootstrap.agent.runs import RunFiles
from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh

HOST_JOURNAL = "/var/log/kbootstrap/journal.jsonl"
ACCESS_JOURNAL = "/var/log/kbootstrap/access.jsonl"
"""Irrevocable kubeconfigs and revocations. In HOST_JOURNAL, they would hide that the last run has not finished."""
LOCK_FILE = "/run/kbootstrap/lock"
OWNER_FILE = "/run/kbootstrap/lock.json"
RUN_FILES = RunFiles(lock=LOCK_FILE, owner=OWNER_FILE, journal=HOST_JOURNAL)


@dataclass(frozen=True, slots=True)
class LastLines(CommandFact[str]):
    """The last lines of a text file; empty if it does not exist."""

    path: str
    count: int

    @property
    def command(self) -> Script:
        return sh(t"tail -n {self.count} {self.path}")

    def value(self, output: bytes) -> str:
        return output.decode(errors="replace")


@dataclass(frozen=True, slots=True)
class LockOwnerFile(CommandFact[str]):
    """The content of a lock's info file if the process that it names is alive; empty otherwise.

    The lock itself is not tested: that would briefly acquire it and could make another run fail.
    """

    path: str

    @property
    def command(self) -> Script:
        return sh(t'read -r pid rest <{self.path}; [ ! -d "/proc/${{pid:-none}}" ] || cat {self.path}')

    def value(self, output: bytes) -> str:
        return output.decode(errors="replace")
