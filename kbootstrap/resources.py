"""Data files shipped with the package: templates, playbooks, example inventories and plain scripts."""

import re
from collections.abc import Mapping
from functools import cache
from importlib.resources import files
from pathlib import Path

from kbootstrap.shell import Script, joined, sh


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


def script_file(package: str | None, name: str) -> Script:
    """Return a package's script NAME.sh."""
    return Script(source(package, f"{name}.sh"))


def plain_script(package: str | None, /, *names: str, **variables: object) -> Script:
    """Return a package's scripts NAME.sh as one, after the assignments of those variables that they use."""
    text = joined((script_file(package, name) for name in names), "")
    used = set(re.findall(r"\w+", " ".join(re.findall(r"\$\{?\w+|\$\(\(.*\)\)", text))))
    return assignments({name: value for name, value in variables.items() if name in used}) + text


def assignments(variables: Mapping[str, object]) -> Script:
    """Return shell that sets variables. None becomes an empty value, and a tuple a list of words."""
    words = {
        name: value if isinstance(value, tuple) else () if value is None else (value,)
        for name, value in variables.items()
    }
    return joined((sh(t"{name}={' '.join(map(str, value))}\n") for name, value in words.items()), "")
