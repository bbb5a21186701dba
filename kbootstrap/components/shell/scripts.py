"""Gives the scripts of this directory their variables."""

from pathlib import PurePosixPath

from kbootstrap import resources
from kbootstrap.shell import Script
from kbootstrap.steps.file import File


def source(name: str) -> Script:
    """Return the text of NAME.sh."""
    return resources.script_file(__package__, name)


def inline_script(*names: str, **variables: object) -> Script:
    """Return scripts as one to run over SSH, after the assignments of those variables that they use."""
    return resources.plain_script(__package__, *names, **variables)


def script_paths(path: PurePosixPath) -> tuple[PurePosixPath, PurePosixPath]:
    """Return the paths of an installed script's environment file, and of the script."""
    return path.with_name(f"{path.name}.env"), path


def install_script(path: PurePosixPath, /, **variables: object) -> list[File]:
    """Write the script with this path's name, and first its environment file."""
    environment, _ = script_paths(path)
    return [File(environment, resources.assignments(variables).encode()), File(path, source(path.name).encode(), 0o755)]
