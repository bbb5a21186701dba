"""Packs `kbootstrap.agent` into a zipapp whose bytes depend only on its source."""

import io
import re
from collections.abc import Mapping
from functools import cache
from pathlib import Path
from zipfile import ZipFile, ZipInfo

from kbootstrap import agent
from kbootstrap.steps.step import fingerprint

_MAIN = "__main__.py"
_IMPORT = re.compile(r"^ *from kbootstrap\.agent\.([\w.]+) import ", re.MULTILINE)


@cache
def sources() -> Mapping[str, str]:
    """Return the text of the agent's modules by their paths in its package, sorted."""
    root = Path(agent.__file__).parent
    return {path.relative_to(root).as_posix(): path.read_text("utf-8") for path in sorted(root.rglob("[!.]*.py"))}


@cache
def archive(job: str = "") -> bytes:
    """Return the zipapp, or one for a single job. It is not compressed, because implementations of zlib differ."""
    wanted = modules_of(job) if job else sources()
    buffer = io.BytesIO()
    with ZipFile(buffer, "w") as zipapp:
        zipapp.writestr(ZipInfo("kbootstrap/__init__.py"), "")
        for name, text in sources().items():
            if name in wanted or name.endswith("__init__.py"):
                zipapp.writestr(ZipInfo(name if name == _MAIN else f"kbootstrap/agent/{name}"), text)
    return buffer.getvalue()


def modules_of(job: str) -> list[str]:
    """Return the paths of the modules that a job runs."""
    names = [_MAIN, f"{job}/main.py"]
    for name in names:
        imported = {f"{module.replace('.', '/')}.py" for module in _IMPORT.findall(sources()[name])}
        names += sorted(imported.difference(names))
    return names


@cache
def code_digest(job: str) -> str:
    """Return a digest of the code that a job runs."""
    return fingerprint(*(sources()[name] for name in modules_of(job)))
