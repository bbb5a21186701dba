"""The order in which a host's /etc/hosts and etcd configuration list the cluster's hosts."""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import PurePosixPath

from kbootstrap.facts.fact import CommandFact
from kbootstrap.shell import Script, sh


@dataclass(frozen=True, slots=True)
class HostOrder(CommandFact[tuple[str, ...]]):
    """Host names as ordered in kbootstrap's block of `hosts_file`, then in ETCD_INITIAL_CLUSTER; none on a new host."""

    hosts_file: PurePosixPath
    initial_cluster: PurePosixPath

    @property
    def command(self) -> Script:
        return sh(
            t"sed -n '/^# BEGIN kbootstrap$/,/^# END kbootstrap$/s/^[0-9.]* //p' {self.hosts_file}\n"
            t"sed -n 's/^ETCD_INITIAL_CLUSTER=//p' {self.initial_cluster} | tr , '\\n' | cut -d= -f1"
        )

    def value(self, output: bytes) -> tuple[str, ...]:
        return _names(output)


@lru_cache(maxsize=8)
def _names(output: bytes) -> tuple[str, ...]:
    """Parse host names, dropping duplicates. Cached: in a 1,000-host cluster, every host reports the same names."""
    return tuple(dict.fromkeys(output.decode(errors="replace").split()))
