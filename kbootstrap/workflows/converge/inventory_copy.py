"""Keeps a copy of the inventory on the hosts, for backups and for `inventory recover`.

Like the journal, the copy is a record of a run and not part of its plan. So an edit that changes nothing on the hosts,
such as a comment or another SSH key, is neither a pending change nor a reason to refuse a saved plan.
"""

import hashlib
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import PurePosixPath

from kbootstrap.engine.playbook import Playbook
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.facts.installed.inventory import INVENTORY, INVENTORY_HOSTS
from kbootstrap.model.cluster import Cluster
from kbootstrap.steps.step import write_file
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.log import log_as
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.planning.planner import VERSION_PLAYBOOKS


@contextmanager
def storing_inventory(
    cluster: Cluster, connections: Mapping[str, Connection], playbook: Playbook, emit: Sink
) -> Iterator[None]:
    """Store the inventory on the hosts around a run, which is the `with` block, if its playbook configures backups.

    It is stored first, so that a run that dies can be resumed from another machine. An upgrade replaces it last: the
    backup that precedes an upgrade must name the version that it is from.
    """
    if not any("backup" in phase.components for phase in playbook.phases):
        yield
        return
    is_upgrade = playbook.name in VERSION_PLAYBOOKS
    _store(cluster, connections, emit, overwrite=not is_upgrade)
    yield
    if is_upgrade:
        _store(cluster, connections, emit, overwrite=True)


def _store(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink, *, overwrite: bool) -> None:
    """Write the copy or the list of its hosts to each host. A failure, such as a full disk, is only a warning."""
    holders = {host.name: host for host in (*cluster.control_planes, *cluster.etcd_members)}
    listing = "".join(f"{host.ssh_address or host.address} ({name})\n" for name, host in holders.items())
    with_copy = _write(INVENTORY, cluster.inventory, overwrite=overwrite)
    with_list = f"rm -f {INVENTORY}\n{_write(INVENTORY_HOSTS, listing, overwrite=overwrite)}"

    def store(name: str, connection: Connection) -> None:
        try:
            with log_as("store the inventory"):
                connection.run_script(f"set -e\n{with_copy if name in holders else with_list}").require()
        except KbootstrapError as error:
            reason = (error.output or error.message).splitlines()[-1]
            emit(Note(f"the copy of the inventory in {INVENTORY.parent} was not updated: {reason}", name, "warning"))

    on_all(connections, store)


def _write(path: PurePosixPath, text: str, *, overwrite: bool) -> str:
    """Return a script that writes a root-only file, unless it is current or, without `overwrite`, exists."""
    content = text.encode()
    state = f"{hashlib.sha256(content).hexdigest()}  -\n600 root"
    current = f"""[ -f {path} ] && [ "$(sha256sum <{path}; stat --format='%a %U' {path})" = '{state}' ]"""
    return (
        f"[ -d {path.parent} ] || exit 0\n"  # a host that is not installed yet, and that this run does not change
        f"if {current if overwrite else f'[ -s {path} ]'}; then exit 0; fi\n"
        f"{write_file(path, content, 0o600, 'root', 'root')}\nsync {path}"
    )
