"""The ledger, which records the outcome of every write. No I/O.

A write is acknowledged (the response confirmed it), failed (certainly not executed: never sent, or rejected) or
unknown (no response, a server error, or not recorded because the prober was killed).
Only acknowledged writes can count as lost; unknown writes may or may not exist.
"""

from collections.abc import Collection
from dataclasses import dataclass

from kbootstrap.probes.samples import Track
from kbootstrap.probes.spec import object_name


@dataclass(frozen=True, slots=True)
class Ledger:
    """The names of the objects that the probes tried to write, by outcome: acknowledged, failed or unknown."""

    acknowledged: frozenset[str]
    failed: frozenset[str]
    unknown: frozenset[str]

    def compare(self, present: Collection[str], where: str) -> ReadBack:
        """Compare the probes' writes with the object names `present` in the source `where`, such as `etcd on cp1`."""
        names = frozenset(present)
        return ReadBack(
            where,
            acknowledged=len(self.acknowledged),
            failed=len(self.failed),
            unknown=len(self.unknown),
            lost=tuple(sorted(self.acknowledged - names)),
            unexpected=tuple(sorted(self.failed & names)),
            unknown_present=len(self.unknown & names),
        )

    def unreadable(self, where: str, problem: str) -> ReadBack:
        """Return the read-back result for a source (the API or an etcd member) that could not be read."""
        return ReadBack(where, len(self.acknowledged), len(self.failed), len(self.unknown), problem=problem)


@dataclass(frozen=True, slots=True)
class ReadBack:
    """The result of reading the probes' writes back from one source: the API or an etcd member.

    `lost`: acknowledged but missing. `unexpected`: failed but present, which no client would expect.
    `unknown_present`: how many writes with an unknown outcome exist. `problem`: why the source could not be read.
    """

    where: str
    acknowledged: int
    failed: int
    unknown: int
    lost: tuple[str, ...] = ()
    unexpected: tuple[str, ...] = ()
    unknown_present: int = 0
    problem: str = ""

    @property
    def good(self) -> bool:
        """Whether the source was read and no acknowledged write is missing."""
        return not (self.problem or self.lost)


def build_ledger(tracks: Collection[Track]) -> Ledger:
    """Sort the requests of the write probes into acknowledged, failed and unknown writes."""
    acknowledged: set[str] = set()
    failed: set[str] = set()
    unknown: set[str] = set()
    for track in tracks:
        recorded = {*track.serials, *(failure.serial for failure in track.failures)}
        acknowledged.update(object_name(track.name, serial) for serial in track.serials)
        for failure in track.failures:
            (unknown if failure.maybe_executed else failed).add(object_name(track.name, failure.serial))
        unrecorded = set(range(track.highest + 1)) - recorded
        unknown.update(object_name(track.name, serial) for serial in unrecorded)
    return Ledger(frozenset(acknowledged), frozenset(failed), frozenset(unknown))
