"""Log in to a host that the command line names, without an inventory."""

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import replace
from ipaddress import IPv4Address

from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.hosts.passwords import sudo_passwords
from kbootstrap.model.cluster import Host, Ssh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.ssh import connect

_DESTINATION = re.compile(r"(?:(?P<user>\w[^\s:]*)@)?(?P<host>\w[\w.-]*)(?::(?P<port>\d{1,5}))?")
_SSH_KEYS = re.compile(r"`(user|identity_file|known_hosts|host_keys|config_file|sudo|sudo_password)(?::( [\w-]+))?`")
"""The keys of an inventory's `ssh` section, as connection hints quote them."""


@contextmanager
def log_in(destination: str, ssh: Ssh, hint: str = "write [user@]host[:port]") -> Iterator[tuple[Connection, Ssh]]:
    """Yield a connection to `[user@]host[:port]`, and its settings. Raises Unreachable, or InvalidInput with `hint`."""
    match = _DESTINATION.fullmatch(destination)
    if match is None or not 0 < int(match["port"] or ssh.port) < 2**16:
        raise InvalidInput(f"{destination!r} is not a host", hint=hint)
    ssh = replace(ssh, user=match["user"] or ssh.user, port=int(match["port"] or ssh.port))
    # The host's address in the cluster is unknown, and SSH does not use it.
    host = Host(match["host"], IPv4Address(0), frozenset(), ssh, ssh_address=match["host"])
    try:
        connection = connect(host, sudo_password=sudo_passwords())
    except KbootstrapError as error:
        error.hint = error.hint and _SSH_KEYS.sub(_as_option, error.hint)
        raise
    with closing(connection):
        yield connection, ssh


def _as_option(key: re.Match[str]) -> str:
    name = "sudo-password-file" if key[1] == "sudo_password" else key[1].replace("_", "-")
    return f"`--{name}{key[2] or ''}`"
