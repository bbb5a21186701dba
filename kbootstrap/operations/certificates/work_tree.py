"""Keep a kubeconfig that has a private key out of the commits of a git work tree."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from kbootstrap.errors import InvalidInput

_SECONDS = 30
_HINT = "name a file with --output, such as `--output ~/.kube/config --merge`"


def exclude_from_git(path: Path) -> Path | None:
    """Make git ignore a file and the copies that are named after it. Return the exclude file, if this has changed it.

    Raises InvalidInput if git would still commit the file, as it does one that it tracks.
    """
    path = path.resolve()
    try:
        if not shutil.which("git") or _git(path, "rev-parse", "--is-inside-work-tree") != "true" or _is_ignored(path):
            return None
        exclude = path.parent / _git(path, "rev-parse", "--git-path", "info/exclude")
        prefix = re.sub(r"[\\*?\[]", r"\\\g<0>", _git(path, "rev-parse", "--show-prefix") + path.stem)
        pattern = f"/{prefix}*{path.suffix}"
        exclude.parent.mkdir(exist_ok=True)
        with exclude.open("a+", errors="surrogateescape") as file:
            file.seek(0)
            if pattern not in file.read().splitlines():
                file.write(f"\n# kbootstrap: these have private keys.\n{pattern}\n")
        if _is_ignored(path):
            return exclude.resolve()
    except (OSError, subprocess.TimeoutExpired) as error:
        raise InvalidInput(f"{path} cannot be kept out of git: {error}", hint=_HINT) from error
    raise InvalidInput(f"git would commit the private key in {path}: it tracks the file, or is told to", hint=_HINT)


def _is_ignored(path: Path) -> bool:
    return bool(_git(path, "check-ignore", "--", f"./{path.name}"))


def _git(path: Path, *arguments: str) -> str:
    """Return the output of git in a file's directory; it is empty if the answer is no, or there is no repository.

    Raises OSError if git cannot tell, as in a repository of another user.
    """
    command, environment = ("git", "-C", str(path.parent), *arguments), {**os.environ, "LC_ALL": "C"}
    done = subprocess.run(command, capture_output=True, check=False, timeout=_SECONDS, env=environment)
    error = os.fsdecode(done.stderr).partition("\n")[0]
    if done.returncode > 1 and not re.search(r"not a git repository \(or any|cannot change to", error):
        raise OSError(error)
    return os.fsdecode(done.stdout).rstrip("\n")
