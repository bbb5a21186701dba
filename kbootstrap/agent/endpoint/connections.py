"""Closing the proxy's connections to an apiserver."""

import pwd

from kbootstrap.agent.programs import run

BATCH = 100
"""Connections per call of `ss`. The kernel also accepts a filter for a thousand, but not for four thousand."""


def close_connections(server: str, user: str, scale: float) -> int:
    """Close the connections of `user` to `ADDRESS:PORT`, and return their number. Raises Failure.

    Those of other users stay: an apiserver needs its loopback connections to start.
    """
    owner, ss = f" uid:{pwd.getpwnam(user).pw_uid} ", ("ss", "--no-header", "--tcp", "--numeric")
    lines = run(*ss, "--extended", "dst", server, scale=scale).splitlines()
    ports = [f"sport eq :{line.split()[3].rpartition(':')[2]}" for line in lines if owner in line]
    for start in range(0, len(ports), BATCH):
        run(*ss, "--kill", f"dst {server} and ( {' or '.join(ports[start : start + BATCH])} )", scale=scale)
    return len(ports)
