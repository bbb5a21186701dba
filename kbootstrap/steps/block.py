"""A managed block of lines in a file that kbootstrap does not own."""

import re
from dataclasses import dataclass

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.steps.file import PathStep, unified_diff
from kbootstrap.steps.step import Change, Paths, fingerprint, write_file


@dataclass(frozen=True, slots=True)
class Block(PathStep):
    """A step that keeps `content` between two `marker` comments in a file, preserving the rest, its owner and mode.

    A missing file is created, a missing block is appended, and empty `content` removes the block. If the path is a
    symbolic link, its target is edited.
    """

    marker: str
    content: str

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        stat = facts[PathState(self.path)]
        now, path = stat.followed, self.path.parent / stat.target if stat.destination else self.path
        wanted = self._merge(now.content.decode(errors="surrogateescape")).encode(errors="surrogateescape")
        if wanted == now.content and (now.kind == "file" or not wanted):
            return None
        permissions = now.permissions if now.kind == "file" else (0o644, "root", "root")
        return Change(
            title=f"edit {self.path}",
            script=write_file(path, wanted, *permissions),
            fingerprint=fingerprint("block", self.path, self.marker, self.content),
            diff=unified_diff(now.content, wanted, self.path),
            paths=frozenset({self.path}),
        )

    def _merge(self, text: str) -> str:
        begin, end = f"# BEGIN {self.marker}\n", f"# END {self.marker}\n"
        block = f"{begin}{self.content.rstrip()}\n{end}" if self.content.strip() else ""
        pattern = re.compile(f"^{re.escape(begin)}(?:.*\n)*?{re.escape(end)}", re.MULTILINE)
        if pattern.search(text):
            return pattern.sub(lambda _: block, text, count=1)
        return text + ("\n" if text and not text.endswith("\n") else "") + block
