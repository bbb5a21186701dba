"""Read passwords from a prompt, the environment or a file. They are never stored."""

import getpass
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from pydantic import BaseModel

from kbootstrap.errors import InvalidInput
from kbootstrap.masking.data import secrets_in_file
from kbootstrap.model.cluster import Host, PasswordKind, PasswordSource
from kbootstrap.model.local_files import read_file
from kbootstrap.model.sections.backup import Target
from kbootstrap.model.sections.host_files import HostFile
from kbootstrap.model.values.passwords import SecretSource, StoredPassword
from kbootstrap.transport.ssh import SudoPassword


def sudo_passwords() -> SudoPassword:
    """Return a password provider for one run. It prompts once per user, regardless of the number of hosts."""
    entered: dict[str, str] = {}

    def password(host: Host) -> str:
        source = host.ssh.sudo_password or PasswordSource()
        if source.kind is PasswordKind.ENVIRONMENT:
            return _from_environment(source.name, host)
        if source.kind is PasswordKind.FILE:
            return _from_file(Path(source.name), host)
        if host.ssh.user not in entered:
            entered[host.ssh.user] = _prompt(host)
        return entered[host.ssh.user]

    return password


def secret_values(setting: object, name: str = "") -> Iterator[str]:
    """Yield the secrets that a setting contains or refers to, for masking. Unreadable sources are skipped."""
    if isinstance(setting, Target):
        yield from (setting.options[option] for option in setting.inline_secrets)
    match setting:
        case StoredPassword(env=str(variable)):
            yield os.environ.get(variable, "")
        case StoredPassword(file=file) | SecretSource(file=file):
            yield from secret_values(file, "password_file")
        case HostFile(secret=True, source=Path() as file):
            yield from secret_values(file, "secret_files")
        case Path() if name == "password_file":
            with suppress(OSError, ValueError):
                yield read_file(setting).decode("utf-8-sig", errors="replace").replace("\r\n", "\n")
        case BaseModel() | dict():
            for key, value in dict(setting).items():
                yield from secret_values(value, name if name == "secret_files" else str(key))
        case list() | tuple():
            for value in setting:
                yield from secret_values(value, name)
        case Path() if name == "secret_files":
            yield from (part for text in secret_values(setting, "password_file") for part in secrets_in_file(text))


def _from_environment(name: str, host: Host) -> str:
    if name not in os.environ:
        raise InvalidInput(f"the sudo password of {host.name} should be in ${name}, which is not set")
    return os.environ[name]


def _from_file(path: Path, host: Host) -> str:
    try:
        return read_file(path).decode().removesuffix("\n").removesuffix("\r")
    except (OSError, UnicodeDecodeError) as error:
        raise InvalidInput(f"the sudo password of {host.name} cannot be read: {error}") from error


def _prompt(host: Host) -> str:
    if not sys.stdin.isatty():
        raise InvalidInput(
            f"{host.name} needs a sudo password, but there is no terminal to prompt on",
            hint="in the inventory: `sudo_password: {env: NAME}` or `{file: PATH}`",
        )
    return getpass.getpass(f"sudo password of {host.ssh.user}: ")
