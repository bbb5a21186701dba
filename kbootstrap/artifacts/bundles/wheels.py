"""Packs kbootstrap and its dependencies as wheels, for a machine without a package index."""

import base64
import hashlib
import json
import os
import re
import subprocess
import venv
import zipfile
from collections.abc import Collection
from importlib.metadata import Distribution, distribution
from pathlib import Path
from urllib.parse import unquote, urlsplit

from kbootstrap.artifacts.artifact import MACHINES
from kbootstrap.artifacts.bundles.provide_python import CLIENT_LOCK, VERSION
from kbootstrap.artifacts.process import run_tool
from kbootstrap.errors import ArtifactError

NAME = "kbootstrap"
_DEADLINE = 900.0
"""Timeout in seconds for pip to download about 70 packages."""
_GLIBC = range(17, 36)
"""The glibc 2 minor versions that wheels may target: the oldest supported distribution has 2.35."""
_REQUIREMENT = re.compile(r"[A-Za-z0-9._-]+")
_ADDED_BY_PIP = frozenset({"RECORD", "INSTALLER", "REQUESTED", "direct_url.json"})
"""Files that pip adds when it installs."""
_EPOCH = (1980, 1, 1, 0, 0, 0)
"""The oldest time that a zip file can hold."""


def collect_wheels(architectures: Collection[str], work: Path) -> list[Path]:
    """Collect wheels of kbootstrap and its installed dependencies, and the one that `provide_python` needs.

    pip downloads them using this machine's pip configuration. Raises ArtifactError.
    """
    directory = work / "wheels"
    directory.mkdir()
    pip = work / "pip/bin/pip"  # a private one: some ways to install kbootstrap do not provide pip
    try:
        venv.create(work / "pip", with_pip=True)
    except (OSError, subprocess.SubprocessError) as error:
        raise ArtifactError(f"cannot create a venv to pack wheels: {error}", hint="install python3-venv") from error
    own = _own_wheel(work, pip)
    pinned = work / "constraints.txt"
    pinned.write_text("".join(f"{name}=={version}\n" for name, version in _dependency_versions().items()))
    for arch in architectures:
        platforms = [f"--platform=manylinux_2_{minor}_{MACHINES[arch]}" for minor in _GLIBC]
        platforms.append(f"--platform=manylinux2014_{MACHINES[arch]}")
        options = ("--only-binary=:all:", *platforms, f"--python-version={VERSION}", f"--dest={directory}")
        _run_pip(pip, work, "download", *options, f"--constraint={pinned}", own)
        _run_pip(pip, work, "download", *options, f"--requirement={CLIENT_LOCK}")
    return sorted(directory.iterdir())


def _run_pip(pip: Path, work: Path, *argv: str | Path) -> None:
    command = (pip, *argv, "--quiet", "--disable-pip-version-check")
    run_tool(command, work, os.environ, _DEADLINE, subject=NAME, action="pip", hint="check that `pip download` works")


def _own_wheel(work: Path, pip: Path) -> Path:
    """Rebuild the wheel of the installed kbootstrap."""
    own = distribution(NAME)
    origin = json.loads(own.read_text("direct_url.json") or "{}")
    if origin.get("dir_info", {}).get("editable"):
        source = unquote(urlsplit(origin["url"]).path)
        _run_pip(pip, work, "wheel", "--no-deps", f"--wheel-dir={work}", source)
        return next(work.glob(f"{NAME}-*.whl"))
    target = work / f"{NAME}-{own.version}-py3-none-any.whl"
    metadata = f"{NAME}-{own.version}.dist-info"
    record = []
    with zipfile.ZipFile(target, "w", zipfile.ZIP_DEFLATED) as archive:
        for path in sorted(own.files or ()):
            if ".." in path.parts or "__pycache__" in path.parts or path.name in _ADDED_BY_PIP:
                continue  # scripts, bytecode and pip's records were not in the original wheel
            content = Path(str(path.locate())).read_bytes()
            archive.writestr(zipfile.ZipInfo(str(path), _EPOCH), content, zipfile.ZIP_DEFLATED)
            digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
            record.append(f"{path},sha256={digest},{len(content)}\n")
        record.append(f"{metadata}/RECORD,,\n")
        archive.writestr(zipfile.ZipInfo(f"{metadata}/RECORD", _EPOCH), "".join(record), zipfile.ZIP_DEFLATED)
    return target


def _dependency_versions() -> dict[str, str]:
    """The installed versions of kbootstrap's direct and transitive dependencies."""
    packages: dict[str, Distribution] = {}
    pending = [NAME]
    while pending:
        try:
            package = distribution(pending.pop())
        except ModuleNotFoundError:  # for another platform, or an extra that is not installed
            continue
        name = package.metadata["Name"]
        if name not in packages:
            packages[name] = package
            pending += [match[0] for text in package.requires or () if (match := _REQUIREMENT.match(text))]
    del packages[NAME]
    return {name: package.version for name, package in sorted(packages.items())}
