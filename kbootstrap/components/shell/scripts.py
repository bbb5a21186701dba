"""Gives the scripts of this directory their variables."""

import re
import shlex
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from pathlib import PurePosixPath

from kbootstrap.steps.file import File


@cache
def source(name: str) -> str:
    """Return the text of NAME.sh."""
    return files(__package__).joinpath(f"{name}.sh").read_text(encoding="utf-8")


def inline_script(*names: str, **variables: object) -> str:
    """Return scripts as one to run over SSH, after the assignments of those variables that they use."""
    text = "".join(map(source, names))
    used = set(re.findall(r"\w+", " ".join(re.findall(r"\$\{?\w+|\$\(\(.*\)\)", text))))
    return _assignments({name: value for name, value in variables.items() if name in used}) + text


def script_paths(path: PurePosixPath) -> tuple[PurePosixPath, PurePosixPath]:
    """Return the paths of an installed script's environment file, and of the script."""
    return path.with_name(f"{path.name}.env"), path


def install_script(path: PurePosixPath, /, **variables: object) -> list[File]:
    """Write the script with this path's name, and first its environment file."""
    environment, _ = script_paths(path)
    return [File(environment, _assignments(variables).encode()), File(path, source(path.name).encode(), 0o755)]


def _assignments(variables: Mapping[str, object]) -> str:
    """None becomes an empty value, and a tuple a list of words."""
    words = {
        name: value if isinstance(value, tuple) else () if value is None else (value,)
        for name, value in variables.items()
    }
    return "".join(f"{name}={shlex.quote(' '.join(map(str, value)))}\n" for name, value in words.items())
