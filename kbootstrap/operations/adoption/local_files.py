"""What `adopt` writes on this machine: the inventory, and the copies of the hosts' files that it names."""

import os
import shutil
from collections.abc import Mapping
from pathlib import Path

from kbootstrap.errors import InvalidInput
from kbootstrap.model.yaml.edit import replace_text


def require_writable(inventory: Path, files: Mapping[Path, str]) -> None:
    """Raise InvalidInput if the inventory cannot be replaced, or one of the files beside it would replace another."""
    if not all(os.access(path.parent, os.W_OK) for path in (inventory, inventory.resolve())):
        raise InvalidInput(f"{inventory} cannot be replaced", hint="make its directory writable")
    wanted = {inventory.parent / name: text.encode() for name, text in files.items()}
    try:
        taken = [str(path) for path, content in wanted.items() if path.exists() and path.read_bytes() != content]
    except OSError as error:
        raise InvalidInput(f"{error.filename} cannot be read: {error.strerror}", hint="move it away") from error
    if taken:
        raise InvalidInput(f"the hosts' files would overwrite {', '.join(taken)}", hint="move these away")


def write_files(directory: Path, files: Mapping[Path, str]) -> None:
    """Write files that only their owner can read. Raises InvalidInput."""
    for name, text in files.items():
        path, partial = directory / name, directory / f"{name}.partial"
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            partial.touch(0o600)
            partial.write_bytes(text.encode())
            partial.replace(path)
        except OSError as error:
            raise InvalidInput(f"{path} cannot be written: {error.strerror}") from error


def replace_inventory(path: Path, text: str, files: Mapping[Path, str]) -> None:
    """Write the new inventory and its files, and keep the former one beside it. Raises InvalidInput."""
    write_files(path.parent, files)
    former = path.with_name(f"{path.name}.before-adoption")
    try:
        if former.exists() and former.read_bytes() != path.read_bytes():  # of an earlier adoption
            former.rename(f"{former}.{former.stat().st_mtime_ns}")
        shutil.copy2(path, former)
    except OSError as error:
        raise InvalidInput(f"{former} cannot be written: {error.strerror}") from error
    replace_text(path, text)
