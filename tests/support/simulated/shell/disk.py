"""A file system in a dictionary. Contents are strings with one character for each byte."""

import posixpath
from fnmatch import fnmatchcase
from typing import NamedTuple


def to_text(content: bytes) -> str:
    return content.decode("latin-1")


def to_bytes(text: str) -> bytes:
    return text.encode("latin-1")


class Entry(NamedTuple):
    kind: str
    """f, d or l, as `find -type` has it."""
    data: object = ""
    """The content or the link's target; or an immutable object whose `str` is the content."""
    mode: int = 0o644
    owner: str = "root"
    group: str = "root"
    modified: float = 0.0


class Disk(dict):
    """The entries by their paths, which contain no symlinks."""

    def resolve(self, path, follow=True):
        """The path without symlinks; its last part stays one unless `follow`."""
        if path not in self:
            parent, _, name = path.rpartition("/")
            parent = self.resolve(parent) if parent else "/"
            if name in ("", ".", ".."):
                return posixpath.dirname(parent) if name == ".." else parent
            path = f"{parent.rstrip('/')}/{name}"
        if follow and (entry := self.get(path)) and entry.kind == "l":
            return self.resolve(posixpath.join(posixpath.dirname(path), entry.data))
        return path

    def find(self, path, follow=True):
        entry = self.get(path)
        return entry if entry and entry.kind != "l" else self.get(self.resolve(path, follow))

    def kind(self, path, follow=True):
        entry = self.find(path, follow)
        return entry.kind if entry else ""

    def text(self, path):
        """The content of a file; empty if it is missing."""
        entry = self.find(path)
        return str(entry.data) if entry else ""

    def create(self, path, entry):
        """Add or replace an entry. Raises OSError if its directory is missing."""
        path = self.resolve(path, follow=False)
        if self.kind(posixpath.dirname(path)) != "d":
            raise OSError(f"{path}: No such file or directory")
        self[path] = entry

    def make_directories(self, path, mode=0o755):
        if not self.find(path):
            self.make_directories(posixpath.dirname(path), mode)
            self.create(path, Entry("d", mode=mode))

    def put(self, path, data, kind="f", **attributes):
        """Add or replace an entry, with its directories."""
        self.make_directories(posixpath.dirname(path))
        self.create(path, Entry(kind, data, **attributes))

    def below(self, path):
        """The relative paths of everything in a directory, at any depth."""
        path = self.resolve(path)
        if path not in self or self[path].kind != "d":
            return []
        prefix, end = (path.rstrip("/") + last for last in "/0")  # "0" follows "/"
        return sorted([other[len(prefix) :] for other in self if prefix < other < end])

    def names(self, path):
        return [name for name in self.below(path) if "/" not in name]

    def tree(self, path):
        """An entry and everything in it, by the suffixes of their paths."""
        path = self.resolve(path, follow=False)
        if path not in self:
            return {}
        inner = self.below(path) if self[path].kind == "d" else ()
        return {"": self[path], **{f"/{name}": self[f"{path}/{name}"] for name in inner}}

    def remove(self, path):
        path = self.resolve(path, follow=False)
        for suffix in self.tree(path):
            del self[path + suffix]

    def glob(self, pattern, directory="/"):
        found = [""]
        for part in pattern.split("/"):
            if {*part}.isdisjoint("*?["):
                found = [f"{parent}{part}/" for parent in found]
                continue
            found = [
                f"{parent}{name}/"
                for parent in found
                for name in self.names(posixpath.join(directory, parent))
                if fnmatchcase(name, part) and (name[0] != "." or part[0] == ".")
            ]
        return [path[:-1] for path in found if self.find(posixpath.join(directory, path[:-1]), follow=False)]
