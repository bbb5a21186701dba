"""The copy of the inventory on control-plane and etcd hosts, and the list of those hosts on all the others."""

from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.cluster import Cluster
from kbootstrap.shell import Script, sh

INVENTORY = STATE_DIR / "inventory.yml"
FORMER_INVENTORY = PurePosixPath("/etc/kbootstrap/backup/inventory.yml")
"""Where earlier releases kept the copy, and only on etcd hosts with backups."""
INVENTORY_HOSTS = STATE_DIR / "inventory-hosts"
"""The hosts that have the copy, one per line, as `ADDRESS (NAME)`."""


def holder_lines(cluster: Cluster) -> dict[str, str]:
    """Return the line of INVENTORY_HOSTS for each host that has the copy."""
    holders = (*cluster.control_planes, *cluster.etcd_members)
    return {host.name: f"{host.ssh_address or host.address} ({host.name})" for host in holders}


@dataclass(frozen=True, slots=True)
class InventoryCopy:
    """The content of an inventory, where it was found, and when it was saved there."""

    content: bytes
    source: str
    saved: datetime
    failed_keys: tuple[str, ...] = ()
    """The keys that it has changed, if their rollout has failed."""


@dataclass(frozen=True, slots=True)
class StoredInventory(CommandFact[InventoryCopy | None]):
    """The host's most recent copy of the inventory; None if it has none, or an empty one."""

    @property
    def command(self) -> Script:
        return sh(
            t"file=$(ls -t {INVENTORY} {FORMER_INVENTORY} | head -n 1)\n"
            t"""[ -f "$file" ] && stat --format='%Y %n' "$file" && cat "$file\""""
        )

    def value(self, output: bytes) -> InventoryCopy | None:
        header, _, content = output.partition(b"\n")
        if not content:
            return None
        seconds, path = header.decode().split(" ", 1)
        return InventoryCopy(content, path, datetime.fromtimestamp(int(seconds), UTC))
