"""Apply recorded changes to a scratch etcd member, and compare the result with the running cluster."""

import base64
import http.client
import json
from collections.abc import Iterator, Mapping
from contextlib import closing
from itertools import zip_longest
from typing import Any

from kbootstrap.backups.archives.changes import Changes, Value
from kbootstrap.backups.archives.errors import Unproven
from kbootstrap.backups.serving.etcd import COMMAND_SECONDS, TemporaryMember
from kbootstrap.backups.serving.scratch import INCONCLUSIVE, LOOPBACK, ScratchEnvironment
from kbootstrap.errors import CommandFailed
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.kube.tls import tls_context

APISERVER_LEASES = "/registry/masterleases/"
"""Where each API server renews its lease for the endpoints of the Service `kubernetes`, every 10 s with a TTL of 15 s
(Kubernetes, pkg/controlplane/reconcilers; the prefix is the default of --etcd-prefix)."""

LEASE_SECONDS = 3600
"""The TTL of a lease that was granted after the snapshot. A watch does not report it; this is the TTL of Events."""
BATCH_KEYS = 128
"""etcd's default limit on the operations in a transaction."""
BATCH_BYTES = 2**20
PAGE_KEYS = 200
"""Keys per read. With objects of the usual size, a page stays far below a connection's output limit."""


def replay(scratch: ScratchEnvironment, member: TemporaryMember, changes: Changes) -> None:
    """Write the last value of each changed key to the member. Raises CommandFailed.

    The keys get new revisions. Kubernetes does not store those in its objects, and the work is bounded by the size of
    the data rather than by the number of writes.
    """
    tls = tls_context(member.credentials)
    port = scratch.forward(int(member.url.rpartition(":")[2]))
    with closing(http.client.HTTPSConnection(LOOPBACK, port, timeout=COMMAND_SECONDS, context=tls)) as gateway:
        for batch in _batches(changes.values):
            # For every batch: a lease from the snapshot may have expired meanwhile.
            for lease in sorted({value.lease for value in batch.values() if value and value.lease}):
                _post(gateway, "lease/grant", {"ID": str(lease), "TTL": LEASE_SECONDS}, "lease already exists")
            _post(gateway, "kv/txn", {"success": [_operation(*entry) for entry in batch.items()]})


def _batches(values: Mapping[bytes, Value | None]) -> Iterator[dict[bytes, Value | None]]:
    batch: dict[bytes, Value | None] = {}
    size = 0
    for key, value in values.items():
        batch[key] = value
        size += len(value.base64) if value else 0
        if len(batch) == BATCH_KEYS or size > BATCH_BYTES:
            yield batch
            batch, size = {}, 0
    if batch:
        yield batch


def _operation(key: bytes, value: Value | None) -> dict[str, Any]:
    encoded = base64.b64encode(key).decode()
    if value is None:
        return {"request_delete_range": {"key": encoded}}
    return {"request_put": {"key": encoded, "value": value.base64, "lease": str(value.lease)}}


def _post(gateway: http.client.HTTPSConnection, method: str, request: object, tolerated: str | None = None) -> None:
    """Call a method of etcd's JSON gateway. An error whose text contains `tolerated` counts as success."""
    try:
        gateway.request("POST", f"/v3/{method}", json.dumps(request))
        response = gateway.getresponse()
        body = response.read().decode(errors="replace")
    except (OSError, http.client.HTTPException) as error:
        raise CommandFailed(f"the temporary etcd does not respond to {method}: {error}", hint=INCONCLUSIVE) from error
    if response.status != http.HTTPStatus.OK and not (tolerated and tolerated in body):
        raise CommandFailed("the temporary etcd refuses the recorded changes", output=body, hint=INCONCLUSIVE)


def read_keys(etcd: EtcdClient, revision: int = 0) -> Iterator[tuple[str, bytes]]:
    """Yield etcd's keys with their values, in order, at a revision or the current one.

    The API servers' leases are left out: they expire within seconds.
    """
    last = ""
    while True:
        page = etcd.get(last, "--from-key", f"--limit={PAGE_KEYS}", f"--rev={revision}")
        revision, first = revision or page.revision, last
        for last, value in page.entries:
            if last != first and not last.startswith(APISERVER_LEASES):
                yield last, value
        if not page.more:
            return


def require_same_keys(replayed: EtcdClient, live: EtcdClient, revision: int) -> None:
    """Raise Unproven unless the replayed etcd has the keys and values that the live one had at `revision`."""
    for ours, theirs in zip_longest(read_keys(replayed), read_keys(live, revision)):
        if ours != theirs:
            key = min(entry[0] for entry in (ours, theirs) if entry)
            raise Unproven(f"the replayed changes differ from the cluster at revision {revision}, first in {key}")
