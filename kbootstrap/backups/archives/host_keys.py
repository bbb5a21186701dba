"""The host keys of SFTP targets, for this machine's rclone."""

import subprocess
from contextlib import suppress
from pathlib import Path
from urllib.parse import quote

from kbootstrap.engine.journal import state_dir
from kbootstrap.errors import CommandFailed
from kbootstrap.events import Note, Sink
from kbootstrap.model.sections.backup import Target

SCAN_SECONDS = 10


def known_hosts(cluster: str, name: str, target: Target, emit: Sink) -> Path:
    """Return the file with an SFTP target's host keys: the inventory's, else those seen at the first contact.

    The file is empty until the server responds, so that rclone accepts no key. Raises CommandFailed.
    """
    if target.known_hosts:
        return target.known_hosts
    host, port = target.options.get("host", ""), target.options.get("port", "22")
    file = state_dir(cluster) / "known_hosts" / quote(f"{host}_{port}", safe="")
    try:
        if file.is_file() and file.stat().st_size:
            return file
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_bytes(keys := _scan(host, port))
    except OSError as error:
        raise CommandFailed(
            f"the host key of the backup target {name} cannot be recorded: {error}",
            hint="set the target's `known_hosts` in the inventory",
        ) from error
    if keys:
        message = f"first contact with the target {name}: its host key is now trusted, and recorded in {file}"
        emit(Note(message, level="warning"))
    return file


def _scan(host: str, port: str) -> bytes:
    command = ["ssh-keyscan", "-T", str(SCAN_SECONDS), "-p", port, "--", host]
    with suppress(subprocess.TimeoutExpired):
        return subprocess.run(command, capture_output=True, timeout=3 * SCAN_SECONDS, check=False).stdout
    return b""
