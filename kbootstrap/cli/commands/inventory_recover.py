"""`inventory recover`: get the inventory back from a host or a backup."""

import json
import os
import re
import shlex
import sys
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.new_inventory import Force, keep_copy, write_inventory
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.commands.backup_recovery import Identity, require_identity
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Note
from kbootstrap.formats import to_value
from kbootstrap.table import Column, Table
lazy from kbootstrap.backups.inventory.recover import from_backup, from_host
lazy from kbootstrap.backups.inventory.references import Reference, list_references
lazy from kbootstrap.facts.installed.inventory import InventoryCopy
lazy from kbootstrap.model.cluster import HostKeys, PasswordKind, PasswordSource, Ssh, Sudo
lazy from kbootstrap.model.yaml.document import parse_document

_PRIVATE_KEY = re.compile(rb"^(-----BEGIN [A-Z ]*PRIVATE KEY-----|AGE-SECRET-KEY-)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class SshOptions:
    """How to log in to a host, with the names of the keys in an inventory's `ssh` section."""

    user: Annotated[str, typer.Option(help="SSH user.")] = "root"
    port: Annotated[int, typer.Option(min=1, max=65535, help="SSH port.")] = 22
    identity_file: Annotated[
        Path | None, typer.Option("--ssh-key", help="SSH private key file. Default: your own keys and the agent's.")
    ] = None
    jump: Annotated[
        list[str] | None,
        typer.Option("--jump", "-J", metavar="[USER@]HOST[:PORT]", help="Jump host, outermost first (repeatable)."),
    ] = None
    sudo: Annotated[str, typer.Option(help="How a user other than root becomes root: nopasswd, password, none.")] = (
        "nopasswd"
    )
    sudo_password_file: Annotated[
        Path | None, typer.Option(help="File with the sudo password; implies --sudo password. Default: prompt.")
    ] = None
    known_hosts: Annotated[Path | None, typer.Option(help="File of known host keys.")] = None
    host_keys: Annotated[str | None, typer.Option(help="Policy for an unknown host key: strict, accept-new.")] = None
    config_file: Annotated[Path | None, typer.Option(help="OpenSSH client configuration.")] = None

    def resolve(self) -> Ssh:
        """Return the SSH settings. Raises InvalidInput for an unknown choice or an unobtainable password."""
        for option, value, choices in (("--sudo", self.sudo, Sudo), ("--host-keys", self.host_keys, HostKeys)):
            if value not in (None, *choices):
                raise InvalidInput(f"{option}: unknown value {value!r}", hint=f"choose from: {', '.join(choices)}")
        file = self.sudo_password_file
        if self.sudo == Sudo.PASSWORD and file is None and not sys.stdin.isatty():
            raise InvalidInput("there is no terminal to prompt for the sudo password", hint="pass --sudo-password-file")
        return Ssh(
            user=self.user,
            port=self.port,
            identity_file=self.identity_file,
            config_file=self.config_file,
            known_hosts=self.known_hosts,
            host_keys=HostKeys(self.host_keys) if self.host_keys else None,
            jump=tuple(hop for hops in self.jump or () for hop in hops.split(",")),
            sudo=Sudo.PASSWORD if file else Sudo(self.sudo),
            sudo_password=PasswordSource(PasswordKind.FILE, str(file)) if file else None,
        )


@expand_options
def recover(
    source: Annotated[
        str,
        typer.Argument(
            metavar="HOST|PATH",
            help="A control-plane or etcd host, as [USER@]HOST[:PORT]; or a backup's ID.tar.age, a directory of "
            "backups, or the file from `backup export-keys`.",
        ),
    ],
    ssh: SshOptions,
    inventory: options.NewInventory = options.DEFAULT_INVENTORY,
    identity: Identity = None,
    force: Force = False,
    json_: options.Json = False,
) -> None:
    """Get the inventory back from a host or a backup.

    Also lists the files and environment variables that it refers to, and where copies of the missing ones may be.
    """
    to_stdout = inventory == options.STDIO
    if to_stdout and json_:
        raise InvalidInput("cannot write both the inventory and JSON to standard output")
    existing = None if to_stdout else read_existing(inventory)
    if "/" in source or source.startswith(".") or source.endswith(".age") or (identity and os.access(source, os.F_OK)):
        copy = from_backup(Path(source), require_identity(identity), options.print_note)
    else:
        copy = from_host(source, ssh.resolve())
    text = copy.content.decode(errors="replace")
    written = existing != text.encode()
    kept = keep_copy(inventory) if written and existing and force else None
    if written:
        write_inventory(inventory, text, force=force, mode=0o600)  # it may contain passwords
    console = Output(stderr=to_stdout or json_)
    if not json_:
        outcome = "Read" if to_stdout else f"Wrote {inventory} from" if written else f"{inventory} is the same as"
        console.print(f"{outcome} {copy.source}, saved {copy.saved:%Y-%m-%d %H:%M} UTC", markup=False)
        if kept:
            console.print(f"The file that it replaced is now {kept}", markup=False)
    if copy.failed_keys:
        warning = f"the rollout of this inventory has failed: check {', '.join(copy.failed_keys)} before you run `up`"
        options.print_note(Note(warning, level="warning"))
    try:
        references = list_references(parse_document(text, inventory), os.environ)
    except InvalidInput as error:
        error.hint = "the copy is damaged, or from a newer kbootstrap: upgrade, or try another host or backup"
        raise
    if json_:
        typer.echo(json.dumps(_as_value(inventory, copy, references, written=written)))
    else:
        _print_references(console, references, inventory)


def read_existing(path: Path) -> bytes | None:
    """Return the content of the file to write, if any. Raises InvalidInput for a key: `ssh` takes its key with -i."""
    content = None
    with suppress(OSError):
        content = path.read_bytes() if path.is_file() else None
    if content and _PRIVATE_KEY.search(content):
        raise InvalidInput(
            f"{path} is a private key, and -i names the inventory to write",
            hint="pass an SSH key with --ssh-key, or an age key with --identity",
        )
    return content


def _print_references(console: Output, references: Sequence[Reference], inventory: Path) -> None:
    table = Table("needs", "state", Column("for", prose=True))
    for reference in references:
        name = f"${reference.name}" if reference.kind == "variable" else reference.name
        keys = reference.keys[0] + (f" and {len(reference.keys) - 1} more" if reference.keys[1:] else "")
        state = ("present", "green") if reference.present else ("missing", "red")
        table.row(name, state, keys if reference.present else f"{keys}: {reference.copy}")
    console.print(table if references else "It refers to no files or environment variables.")
    first = "" if all(entry.present for entry in references) else "provide what is missing, then run "
    option = "" if inventory in (options.DEFAULT_INVENTORY, options.STDIO) else f" -i {shlex.quote(str(inventory))}"
    console.print(f"next: {first}kbootstrap plan{option}; it shows no changes if this copy is current", markup=False)


def _as_value(
    inventory: Path, copy: InventoryCopy, references: Sequence[Reference], *, written: bool
) -> dict[str, object]:
    return {
        "inventory": str(inventory),
        "written": written,
        "source": copy.source,
        "saved": copy.saved.isoformat(),
        **({"failed_keys": copy.failed_keys} if copy.failed_keys else {}),
        "references": to_value(references),
    }
