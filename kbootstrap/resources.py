"""Data files shipped with the package: templates, playbooks, example inventories and plain scripts."""

import re
import shlex
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from pathlib import Path


@cache
def directory(name: str) -> Path:
    """Locate a data directory such as `templates`: beside the package in a checkout, inside the package in a wheel."""
    package = Path(__file__).parent
    bundled = package / "_bundled" / name
    return bundled if bundled.is_dir() else package.parent / name


@cache
def source(package: str | None, name: str) -> str:
    """Return the text of a file in a package, which is usually the caller's `__package__`."""
    return files(package or __name__).joinpath(name).read_text(encoding="utf-8")


def plain_script(package: str | None, /, *names: str, **variables: object) -> str:
    """Return a package's scripts NAME.sh as one, after the assignments of those variables that they use."""
    text = "".join(source(package, f"{name}.sh") for name in names)
    used = set(re.findall(r"\w+", " ".join(re.findall(r"\$\{?\w+|\$\(\(.*\)\)", text))))
    return assignments({name: value for name, value in variables.items() if name in used}) + text


def assignments(variables: Mapping[str, object]) -> str:
    """Return shell that sets variables. None becomes an empty value, and a tuple a list of words."""
    words = {
        name: value if isinstance(value, tuple) else () if value is None else (value,)
        for name, value in variables.items()
    }
    return "".join(f"{name}={shlex.quote(' '.join(map(str, value)))}\n" for name, value in words.items())
