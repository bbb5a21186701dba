"""In which order a host's own files name the hosts of its cluster."""

from dataclasses import dataclass
from functools import lru_cache
from pathlib import PurePosixPath

from kbootstrap.facts.fact import Single


@dataclass(frozen=True, slots=True)
class NamedHosts(Single[tuple[str, ...]]):
    """The names in our block of `hosts_file`, then further ones of etcd's `initial_cluster`; empty on a bare host."""

    hosts_file: PurePosixPath
    initial_cluster: PurePosixPath

    @property
    def command(self) -> str:
        return (
            f"sed -n '/^# BEGIN kbootstrap$/,/^# END kbootstrap$/s/^[0-9.]* //p' {self.hosts_file}\n"
            f"sed -n 's/^ETCD_INITIAL_CLUSTER=//p' {self.initial_cluster} | tr , '\\n' | cut -d= -f1"
        )

    def value(self, output: bytes) -> tuple[str, ...]:
        return _names(output)


@lru_cache(maxsize=8)
def _names(output: bytes) -> tuple[str, ...]:
    """Each of a thousand hosts says the same thousand names."""
    return tuple(dict.fromkeys(output.decode(errors="replace").split()))
