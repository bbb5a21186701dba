"""A model of rclone on a shared directory, with its faults. tests/contracts/test_rclone.py has the real one."""

import hashlib
import re
import shutil
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

from kbootstrap.agent.programs import ProgramError
from kbootstrap.agent.storage.lines import line_directory

MOUNT_POINT = "/mnt/backup"
_WITH_VALUES = ("--include", "--format", "--separator", "--files-from", "--order-by")


class Killed(BaseException):
    """The process that uploads has ended."""


@dataclass
class TargetModel:
    """`fault` is `full`, `unreachable`, `unmounted`, or `kills` for an upload that is interrupted."""

    root: Path
    fault: str = ""
    omits: object = field(default=lambda _name: False)
    """Whether a listing leaves a file out."""
    fork: str = ""
    """The line of the cluster that uses it."""
    listed: int = 0
    """The number of segments in all listings so far."""

    @property
    def top(self):
        return self.root / "mounted/demo"

    @property
    def directory(self):
        return Path(line_directory(str(self.top), self.fork))

    @property
    def beneath(self):
        """The hosts' own disks, under the mount point."""
        return self.root / "unmounted"

    def stat(self, paths):
        return "".join(f"{int(MOUNT_POINT in path and self.fault != 'unmounted')} {path}\n" for path in paths).encode()

    def rclone(self, words, stdin, in_place):
        if self.fault == "unreachable":
            raise ProgramError(1, "connection refused")
        options, paths, rest = {}, [], iter(words[1:])
        for word in rest:
            if word.startswith("--"):
                options.setdefault(word, []).append(next(rest) if word in _WITH_VALUES else "")
            elif word != "sha256":
                root = self.beneath if self.fault == "unmounted" else self.top.parent
                paths.append(Path(word.replace(f"disk:{MOUNT_POINT}", str(root))))
        names = stdin.decode().splitlines() if "--files-from" in options else None
        return getattr(self, f"_{words[0]}")(*paths, options=options, names=names, in_place=in_place) or b""

    def _files(self, directory, options, names, depth="**/*"):
        if names is not None and "--no-traverse" in options:
            return {name: directory / name for name in names if (directory / name).is_file()}
        if not directory.is_dir():
            raise ProgramError(3, "directory not found")
        files = {str(file)[len(str(directory)) + 1 :]: file for file in directory.glob(depth) if file.is_file()}
        patterns = [one for pattern in options.get("--include", ()) for one in _without_braces(pattern[1:])]
        chosen = {
            name: file
            for name, file in files.items()
            if (names is None or name in names) and not (self.root in file.parents and self.omits(file.name))
            if not patterns or any(fnmatchcase(name, one) and name.count("/") == one.count("/") for one in patterns)
        }
        self.listed += sum(name.endswith(".gz.age") for name in chosen)
        return chosen

    def _lsf(self, directory, options, names, **_):
        files = self._files(directory, options, names, "**/*" if "--recursive" in options else "*")
        [columns] = options.get("--format", "p")
        rows = ([{"p": name, "s": str(file.stat().st_size)}[key] for key in columns] for name, file in files.items())
        return "".join(" ".join(row) + "\n" for row in rows).encode()

    def _sync(self, source, cache, options, names, **_):
        files = self._files(source, options, names, "*")
        for file in cache.glob("*.json"):
            file.unlink()
        for name, file in files.items():
            shutil.copyfile(file, cache / name)

    def _copy(self, source, destination, options, names, in_place):
        errors = []
        for name, file in sorted(self._files(source, options, names).items()):
            try:
                self._copyto(file, destination / name, options, None, in_place)
            except ProgramError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    def _copyto(self, file, copy, options, names, in_place):
        content, fault = file.read_bytes(), self.fault if self.root in copy.parents else ""
        if copy.exists() and "--immutable" in options and copy.stat().st_size != len(content):
            raise ProgramError(1, "immutable file modified")
        if copy.exists() and options.keys() & {"--ignore-existing", "--immutable"}:
            return
        copy.parent.mkdir(parents=True, exist_ok=True)
        if fault in ("kills", "full") and in_place:
            copy.write_bytes(content[: len(content) // 2])
        if fault == "kills":
            self.fault = ""
            raise Killed
        if fault == "full" and content:
            raise ProgramError(1, "no space left on device")
        copy.write_bytes(content)

    def _hashsum(self, path, options, names, **_):
        is_one_file = names is None and path.is_file()
        files = ({path.name: path} if is_one_file else self._files(path, options, names)).items()
        return "".join(f"{hashlib.sha256(file.read_bytes()).hexdigest()}  {name}\n" for name, file in files).encode()

    def _delete(self, directory, options, names, **_):
        for file in self._files(directory, options, names).values():
            file.unlink()

    def _rmdirs(self, directory, **_):
        for empty in [one for one in directory.iterdir() if not any(one.iterdir())]:
            empty.rmdir()

    def _backend(self, *_, **__):
        return b"{}"


def _without_braces(pattern):
    match = re.fullmatch(r"\{(.*)\}(.*)", pattern)
    return [one + match[2] for one in match[1].split(",")] if match else [pattern]
