"""The command line of `kube-endpoint`. Each command imports its own work: `status` calls `show` on every proxy."""

import re
import sys

from kbootstrap.agent.endpoint.config import Config
from kbootstrap.agent.endpoint.health import LAST_RESORT
from kbootstrap.agent.endpoint.store import Store
from kbootstrap.agent.system import Failure, log

USAGE = """\
kube-endpoint out ADDRESS SECONDS  exclude an apiserver for maintenance, for at most SECONDS
kube-endpoint in ADDRESS SECONDS   include it again once it is ready; wait at most SECONDS
kube-endpoint show                 print address, in|out|unready, reason and time of each, tab-separated
kube-endpoint watch SECONDS        check health at this interval and update nginx's list (for systemd)
kube-endpoint list                 write the list
kube-endpoint reload               reload nginx's configuration
"""


def main(config: Config, arguments: list[str]) -> None:
    """Run a command. Raises Failure."""
    if not re.fullmatch(r"show|list|reload|(watch|(in|out)\0[^\0]+)\0[1-9][0-9]{0,5}", "\0".join(arguments)):
        sys.stderr.write(USAGE)
        sys.exit(2)
    store = Store(config)
    if arguments[0] == "show":
        _show(store)
    elif arguments[0] == "watch":
        from kbootstrap.agent.endpoint.watch import Watcher  # noqa: PLC0415

        Watcher(config, store).watch(int(arguments[1]))
    else:
        _change(config, store, *arguments)


def _change(config: Config, store: Store, command: str, address: str = "", seconds: str = "") -> None:
    from kbootstrap.agent.endpoint.commands import Commands  # noqa: PLC0415

    commands = Commands(config, store)
    if command == "list":
        commands.write_list()
    elif command == "reload":
        commands.reload()
    elif address not in store.lines:
        raise Failure(f"{address} is not an apiserver of this cluster ({' '.join(store.lines)})")
    elif command == "out":
        commands.take_out(address, int(seconds))
    else:
        commands.put_in(address, int(seconds))


def _show(store: Store) -> None:
    chosen, markers = store.chosen(), store.in_maintenance()
    for address in store.lines:
        health, since = store.health_since(address)
        state, reason = "in" if health.is_ready else "unready", health.reason
        if marker := markers.get(address):
            state, reason, since = "out", f"planned, for {int(marker.seconds_left)} s more; {reason}", marker.since
        elif not health.is_ready and address in chosen:
            reason += LAST_RESORT
        log(f"{address}\t{state}\t{reason}\t{since}")
