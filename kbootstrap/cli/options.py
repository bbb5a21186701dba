"""Options that several commands share."""

import os
import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from kbootstrap.cli.output import Output
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Event, Note, Sink

if TYPE_CHECKING:
    from kbootstrap.model.cluster import Cluster

Inventory = Annotated[
    Path,
    typer.Option(
        "--inventory", "-i", envvar="KBOOTSTRAP_INVENTORY", help="The cluster's inventory; - is standard input."
    ),
]
NewInventory = Annotated[
    Path,
    typer.Option("--inventory", "-i", envvar="KBOOTSTRAP_INVENTORY", help="File to write; - is standard output."),
]
Json = Annotated[bool, typer.Option("--json", help="Print JSON for machines.")]
Limit = Annotated[
    list[str] | None,
    typer.Option(
        "--limit",
        "-l",
        metavar="HOST|ROLE",
        help="Only these hosts or roles; '!w7' leaves one out (may be given again).",
    ),
]
Batch = Annotated[
    str | None, typer.Option("--batch", metavar="N|N%", help="Workers at a time: 3, 20%, or 1,10% to begin with one.")
]
Force = Annotated[bool, typer.Option("--force", help="Also delete pods that nothing makes again (no controller).")]
DeleteEmptydirData = Annotated[
    bool, typer.Option("--delete-emptydir-data", help="Also move pods with an emptyDir: its data are deleted.")
]
AllPairs = Annotated[
    bool, typer.Option("--all-pairs", help="Try the network between all hosts, also with more than 30 workers.")
]
Wide = Annotated[bool, typer.Option("--wide", help="Show all columns, also where they do not fit.")]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask.")]
Unasked = Annotated[bool, typer.Option("--yes", "-y", help="Has no effect: this command never asks.")]
NoPrompt = Annotated[bool, typer.Option("--yes", "-y", help="Never prompt. This does not confirm a loss of data.")]
AllowDataLoss = Annotated[
    bool, typer.Option("--allow-data-loss", help="Also make the changes that `plan` lists as losing data.")
]

DEFAULT_INVENTORY = Path("inventory.yml")
STANDARD = Path("-")
"""Standard input, or standard output."""
KEEP = "--keep-inventory leaves it as it is"


def load(inventory: Path, *, asks: bool = False, local: bool = True) -> "Cluster":
    """The cluster that the inventory describes; warnings go to standard error. `local` is as for `interpreted`.

    Raises InvalidInput, also when what the command `asks` could only be answered where the inventory comes from.
    """
    if asks and inventory == STANDARD:
        raise InvalidInput("nobody can answer while standard input is the inventory", hint="--yes does not ask")
    return interpreted(inventory, local=local, emit=_warn)


def interpreted(inventory: Path, *, local: bool, emit: Sink) -> "Cluster":
    """The same; `local` is whether files and variables that it names must be on this machine. Notes go to `emit`."""
    from kbootstrap.artifacts.catalogue import load_catalogue  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.model.document import parse_document, read_document  # noqa: PLC0415
    from kbootstrap.model.load import interpret  # noqa: PLC0415

    if inventory == STANDARD:
        document = parse_document(standard_input(), Path(name_of(inventory)))
    else:
        document = read_document(inventory)
    return interpret(document, environ=os.environ, known=tuple(load_catalogue().releases), local=local, emit=emit)


def name_of(inventory: Path) -> str:
    """What messages call it."""
    return "standard input" if inventory == STANDARD else str(inventory)


def require_file(inventory: Path, hint: str | None = None) -> None:
    """For what goes on to use the inventory's file, or changes it. Raises InvalidInput."""
    if inventory == STANDARD:
        raise InvalidInput("this needs the inventory in a file, not from standard input", hint=hint)


def standard_input(at_most: int | None = None) -> str:
    """The inventory that was piped in. Raises InvalidInput."""
    from kbootstrap.model.document import MAX_BYTES  # noqa: PLC0415

    at_most = at_most or MAX_BYTES
    raw = sys.stdin.buffer.read(at_most + 1)
    if len(raw) > at_most:
        raise InvalidInput(f"the inventory from standard input is larger than {at_most // 2**20} MiB")
    try:
        return raw.decode("utf-8-sig").replace("\r\n", "\n")
    except UnicodeDecodeError:
        raise InvalidInput("the inventory from standard input is not UTF-8") from None


def in_batches(cluster: "Cluster", text: str | None) -> "Cluster":
    """The cluster with as many workers at a time as `--batch` says. Raises InvalidInput."""
    from pydantic import TypeAdapter  # noqa: PLC0415

    from kbootstrap.model.settings import Batches  # noqa: PLC0415

    if text is None:
        return cluster
    try:
        sizes = TypeAdapter(Batches).validate_python(text)
    except ValueError:  # pydantic's are, too
        hint = "e.g. 3, 20%, or 1,10% for batches that grow"
        raise InvalidInput(f"--batch: {text!r} is neither a number above 0 nor a percentage", hint=hint) from None
    upgrades = cluster.settings.upgrades.model_copy(update={"batch": sizes})
    return replace(cluster, settings=cluster.settings.model_copy(update={"upgrades": upgrades}))


def _warn(event: Event) -> None:
    if isinstance(event, Note):
        Output(stderr=True, aside=True).print(f"{event.level}: {event.text}", markup=False)


def write(path: Path, text: str) -> None:
    """Writes a file that the user asked for. Raises InvalidInput."""
    try:
        path.write_text(text, encoding="utf-8")
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}") from error


def write_whole(path: Path, text: str) -> None:
    """The same for a file that others read at any time: they find the old text or the new. Raises InvalidInput."""
    new = path.with_name(f".{path.name}.new")
    write(new, text)
    try:
        new.chmod(0o644)
        new.replace(path)
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}") from error
