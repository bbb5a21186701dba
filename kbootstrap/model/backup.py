"""The section of an inventory that says how etcd is backed up: when, for whom, where to, and how long it is kept."""

import re
from pathlib import Path
from typing import Annotated, Literal, Self

from pydantic import AfterValidator, BeforeValidator, Field, model_validator

from kbootstrap.model.calendar import calendar
from kbootstrap.model.fields import Refused, ScalarText, one_line, printable_path
from kbootstrap.model.passwords import SecretSource
from kbootstrap.model.section import Section
from kbootstrap.model.units import short_size

_RECIPIENT = re.compile(r"age1[02-9ac-hj-np-z]{58}")
"""An X25519 key: bech32 of 32 bytes (age's specification, C2SP age.md)."""
_SECRETS = re.compile(
    r"(?!ask_|public_|(pin_)?host_|resource_|client_credentials)(.*_)?"
    r"(pass|password2?|passphrase|secret|token|keys?|key_pem|key_base64|credentials|sas_url|connection_string"
    r"|authorization|mnemonic|access_grant)"
)
"""The options of rclone 1.76 that hold a secret, and what its next ones will be called."""
_OPTION = re.compile(r"[a-z0-9_]+")
_UNIT = re.compile(r"([A-Za-z0-9:_.\\@-]|%[A-Za-z])+\.(service|target|path|socket|timer|mount|automount|swap|slice)")
_HOST_KEY_OPTIONS = frozenset({"known_hosts_file", "host_keys", "pin_host_key", "ssh", "socks_proxy", "http_proxy"})
"""Of rclone's sftp. With the first ones a server's key is checked in another way; behind a proxy nobody can ask for
it."""
_TARGET = re.compile(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?")


def recipient(text: str) -> str:
    """A public key of age's."""
    if text.startswith("AGE-SECRET-KEY-"):
        raise Refused("this is a private key: whoever has it can read every backup", "age-keygen -y FILE prints age1…")
    if _RECIPIENT.fullmatch(text) is None:
        raise Refused("this is no public key of age's", "age1 and 58 characters, as age-keygen prints them")
    return text


def option_name(text: str) -> str:
    """The name of an option in rclone's configuration file."""
    if _OPTION.fullmatch(text) is None or text in ("type",):
        raise Refused(f"{text!r} is no option of rclone's", "as in its configuration file: letters, digits and '_'")
    return text


def unit_name(text: str) -> str:
    """The name of a systemd unit, or several full names with spaces between; one without a suffix is a service.

    Specifiers stay for systemd to expand, as in notify@%n.service.
    """
    names = (text if "." in text else f"{text}.service").split()
    if not all(map(_UNIT.fullmatch, names)):
        raise Refused(f"{text!r} is not a systemd unit", "such as alert.service or notify@%n.service")
    return " ".join(names)


def target_name(text: str) -> str:
    """What a target is called."""
    if _TARGET.fullmatch(text) is None or text == "local":
        raise Refused(f"{text!r} cannot be a target's name", "small letters, digits, '-'; 'local' is the host itself")
    return text


def target_path(text: str) -> str:
    """A place within a target, on one line."""
    if not text.strip() or not text.isprintable() or text != text.strip() or ".." in text.split("/"):
        raise Refused(f"{text!r} is no path", "such as bucket/folder, or /srv/backups")
    return text.rstrip("/") or "/"


OptionName = Annotated[str, AfterValidator(option_name)]


class Target(Section):
    """A place off the hosts, as rclone knows it: type and options are those of its configuration file."""

    type: Annotated[str, AfterValidator(option_name)] = Field(description="s3, sftp, local, or another of rclone's")
    path: Annotated[str, AfterValidator(target_path)] = Field(
        description="bucket/folder or folder; the cluster's name is appended"
    )
    options: dict[OptionName, Annotated[ScalarText, AfterValidator(one_line)]] = Field(
        {}, description="such as provider, endpoint, host, user"
    )
    secrets: dict[OptionName, SecretSource] = Field(
        {}, description="options that must not be read by others, such as secret_access_key"
    )
    known_hosts: Path | None = Field(
        None,
        description="only for sftp: a file with the server's host keys, as ssh-keyscan prints them; "
        "default: those of the first contact",
    )

    @property
    def inline_secrets(self) -> list[str]:
        """The names of the options whose values must not be shown."""
        return [name for name in self.options if _SECRETS.fullmatch(name)]

    @property
    def has_host_key(self) -> bool:
        """Whether it is an SFTP server whose host key we see to."""
        return self.type == "sftp" and not _HOST_KEY_OPTIONS & self.options.keys()

    @model_validator(mode="after")
    def _said_once(self) -> Self:
        twice = sorted(self.options.keys() & self.secrets.keys())
        if twice:
            raise Refused(f"{twice[0]!r} is both an option and a secret", "leave one of the two out")
        if self.known_hosts is not None and not self.has_host_key:
            options = ", ".join(sorted(_HOST_KEY_OPTIONS & self.options.keys()))
            raise Refused(f"'known_hosts' does not go with {options or f'type {self.type}'}", "leave it out")
        return self


class Keep(Section):
    """Which backups stay: the newest `last`, and the newest of each of so many hours, days, weeks and months."""

    last: Annotated[int, Field(ge=1, le=10_000)] = Field(3, description="newest backups")
    hourly: Annotated[int, Field(ge=0, le=10_000)] = Field(0, description="hours with a backup")
    daily: Annotated[int, Field(ge=0, le=10_000)] = Field(7, description="days with a backup")
    weekly: Annotated[int, Field(ge=0, le=10_000)] = Field(4, description="weeks (from Monday) with a backup")
    monthly: Annotated[int, Field(ge=0, le=10_000)] = Field(6, description="months with a backup")


class Backup(Section):
    """Backups of etcd and of the cluster's keys, made by every etcd host; off while there are no recipients."""

    schedule: Annotated[str, AfterValidator(calendar)] | None = Field(
        None, description="'*-*-* 00/6:00:00' as in systemd, or '0 */6 * * *' as in cron; default: only when asked"
    )
    recipients: tuple[Annotated[str, AfterValidator(recipient)], ...] = Field(
        (), description="public keys of age; each alone can decrypt. The private keys stay off the cluster"
    )
    targets: dict[Annotated[str, AfterValidator(target_name)], Target] = Field(
        {}, description="where copies go, by a name of your choice"
    )
    keep: Keep = Keep()
    upload: Literal["all", "one"] = Field(
        "all", description="one: only the host whose etcd member leads copies its backup to the targets"
    )
    bandwidth: Annotated[str, Field(pattern=r"^([1-9]\d*[KMG]|off)$"), BeforeValidator(short_size)] = Field(
        "40M", description="bytes a second, to the targets and back: etcd's members need the network too; or off"
    )
    on_failure: tuple[Annotated[str, AfterValidator(unit_name)], ...] = Field(
        (), description="units of your own to start when a scheduled one fails"
    )
    metrics: Annotated[Path, AfterValidator(printable_path)] = Field(
        Path("/var/lib/prometheus/node-exporter"),
        description="folder of node_exporter's textfile collector; used where it exists",
    )

    @property
    def on(self) -> bool:
        """Whether hosts can make backups at all."""
        return bool(self.recipients)

    @model_validator(mode="after")
    def _has_recipients(self) -> Self:
        if not self.recipients and (self.schedule is not None or self.targets):
            raise Refused("backups are encrypted, and nobody could decrypt them", "recipients: [age1…] (age-keygen)")
        if len(set(self.recipients)) != len(self.recipients):
            raise Refused("a recipient stands there twice")
        return self
