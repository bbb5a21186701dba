"""The section of an inventory about image registries: what containerd asks, and with which credentials."""

import re
from pathlib import Path
from typing import Annotated
from urllib.parse import unquote, urlsplit

from pydantic import AfterValidator, Field

from kbootstrap.model.fields import NonEmpty, Refused, http_address
from kbootstrap.model.section import Section

EVERY = "_default"
"""The entry for all registries that have none of their own, as containerd calls it."""
_LOGIN = re.compile(r"(?<=://)([^/?#]*)@")


def split_login(address: str) -> tuple[str, str | None]:
    """An address without its `user:password@`, and that login, decoded, if it has one."""
    match = _LOGIN.search(address)
    if match is None:
        return address, None
    user, _, password = match[1].partition(":")
    return _LOGIN.sub("", address, count=1), f"{unquote(user)}:{unquote(password)}"


def registry_name(text: str) -> str:
    """The name of an entry, which becomes a directory below /etc/containerd/certs.d."""
    if not text.isprintable() or text.startswith("/") or {".", ".."} & set(text.split("/")) or {"[", "]"} & set(text):
        raise Refused(f"{text!r} is not a registry", "a host, perhaps with a port, such as docker.io")
    return text


def mirror(text: str) -> str:
    """The address of a mirror; without a scheme it is asked by https."""
    address = text if "://" in text else f"https://{text}"
    try:
        http_address(split_login(address)[0])
    except Refused as error:
        raise Refused(str(error), error.hint or "such as https://mirror.example.com") from None
    return address


class Registry(Section):
    """One image registry as containerd should see it (becomes a hosts.toml)."""

    mirrors: tuple[Annotated[str, AfterValidator(mirror)], ...] = Field(
        (), description="addresses tried before the registry itself, in this order"
    )
    ca_file: Path | None = Field(None, description="on the control machine")
    username: NonEmpty | None = Field(None, description="goes with password_file")
    password_file: Path | None = Field(None, description="on the control machine")
    insecure: bool = Field(False, description="do not verify its certificate; it may speak plain HTTP")

    @property
    def mirror_hosts(self) -> set[str]:
        """The `host[:port]` of each mirror."""
        return {urlsplit(split_login(address)[0]).netloc for address in self.mirrors}
