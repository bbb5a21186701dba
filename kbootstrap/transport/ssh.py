"""Connections to hosts over SSH: `connect` for one, `connect_all` for many at once.

Fast to import: paramiko and Fabric, which take a quarter of a second, are loaded on the first connection.
"""

from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor

from kbootstrap.compat import raise_file_limit
from kbootstrap.errors import KbootstrapError
from kbootstrap.model.cluster import Host, Sudo
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.route import Routes
from kbootstrap.transport.timeouts import Timeouts
lazy from kbootstrap.transport.dial import Dialer
lazy from kbootstrap.transport.session import SshConnection

PARALLEL = 50
"""Maximum number of connections opened concurrently."""

SPARE_FILES = 1024
"""The usual open file limit of a process. Each connection needs one more file, or two with a ProxyCommand."""

SudoPassword = Callable[[Host], str]
"""A function that returns a host's sudo password; called only for hosts whose sudo requires one."""


def connect(host: Host, *, timeouts: Timeouts | None = None, sudo_password: SudoPassword | None = None) -> Connection:
    """Connect to `host` and verify that commands can run as root.

    Raises Unreachable, with the fix in its hint, or InvalidInput if the user's SSH configuration is invalid.
    """
    connected = connect_all([host], timeouts=timeouts, sudo_password=sudo_password)[host.name]
    if isinstance(connected, KbootstrapError):
        raise connected
    return connected


def connect_all(
    hosts: Sequence[Host],
    *,
    timeouts: Timeouts | None = None,
    sudo_password: SudoPassword | None = None,
    direct: Sequence[str] = (),
) -> dict[str, Connection | KbootstrapError]:
    """Connect to all hosts concurrently. Return each host's connection or error, in the order given.

    Passwords are requested one at a time, before any connection is opened. `direct` lists addresses, names and CIDRs
    that commands on the hosts reach without an HTTP proxy, regardless of the login's environment.
    """
    raise_file_limit(SPARE_FILES + 2 * len(hosts))
    passwords = {host.name: sudo_password(host) for host in hosts if sudo_password and host.ssh.sudo is Sudo.PASSWORD}
    routes = Routes()
    with ThreadPoolExecutor(max_workers=PARALLEL, thread_name_prefix="connect") as pool:
        for host in hosts:
            # Run `ssh -G` while paramiko is being imported; the results are cached.
            pool.submit(routes.to, host)
        dialer = Dialer(timeouts or Timeouts(), routes)

        def attempt(host: Host) -> Connection | KbootstrapError:
            connection = SshConnection(host, dialer, passwords.get(host.name), direct)
            try:
                connection.open()
            except KbootstrapError as error:
                return error
            return connection

        return dict(zip((host.name for host in hosts), pool.map(attempt, hosts), strict=True))
