"""Edit the restored etcd directly, before the API servers start: afterward, a controller may be quicker."""

from collections.abc import Iterable, Mapping
from itertools import batched

from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.operations.runner.run import Run

_TRANSACTION_SIZE = 128
"""The default of etcd's `--max-txn-ops`."""


def put_keys(run: Run, values: Mapping[str, bytes]) -> None:
    """Write these values. Raises CommandFailed."""
    for key, value in values.items():
        _etcdctl(run, ("put", key), value, f"cannot write {key}")


def delete_keys(run: Run, keys: Iterable[str]) -> None:
    """Delete the keys of API objects, which contain no white space. Raises CommandFailed."""
    for batch in batched(keys, _TRANSACTION_SIZE, strict=False):
        requests = "".join(f"del {key}\n" for key in batch)
        _etcdctl(run, ("txn",), f"\n{requests}\n\n".encode(), f"cannot delete {batch[0]}")


def _etcdctl(run: Run, arguments: tuple[str, ...], stdin: bytes, failure: str) -> None:
    command = etcdctl_command(layout_of(run.cluster).etcdctl, *arguments, seconds=10)
    run.connections[run.cluster.etcd_members[0].name].run(command, stdin=stdin).require(failure)
