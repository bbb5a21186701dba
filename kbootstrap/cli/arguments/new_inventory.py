"""Writing a new inventory file, which replaces an existing one only with `--overwrite`."""

import os
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.errors import InvalidInput

Force = Annotated[bool, typer.Option("--overwrite", "-f", help="Replace the file if it exists.")]


def write_inventory(path: Path, text: str, *, force: bool, mode: int = 0o644) -> None:
    """Write a new inventory file, replacing an existing one only if `force` is set. Raises InvalidInput."""
    if path == options.STDIO:
        typer.echo(text, nl=False)
        return
    if os.access(path, os.F_OK) and path.is_dir():
        raise InvalidInput(f"{path} is a directory", hint=f"pass a file name with -i, such as {path / 'inventory.yml'}")
    target = path.with_name(f".{path.name}.new") if force else path
    flags = os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if force else os.O_EXCL)
    try:
        with os.fdopen(os.open(target, flags, mode), "w", encoding="utf-8") as file:
            file.write(text)
        target.replace(path)
    except FileExistsError:
        raise InvalidInput(f"{path} already exists", hint="pass another name with -i, or --overwrite") from None
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}") from None


def keep_copy(path: Path) -> Path:
    """Copy an inventory that is about to be replaced to a new private file, and return that. Raises InvalidInput.

    The inventory may have edits that exist nowhere else, and so may an earlier copy.
    """
    copy, number = path.with_name(f"{path.name}.replaced"), 1
    while os.path.lexists(copy):
        number += 1
        copy = path.with_name(f"{path.name}.replaced.{number}")
    try:
        content = path.read_bytes()
        copy.touch(0o600, exist_ok=False)
        copy.write_bytes(content)
    except OSError as error:
        raise InvalidInput(f"{path} is not replaced: it cannot be copied to {copy}: {error.strerror}") from None
    return copy
