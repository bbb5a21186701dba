"""Test one etcd member."""

from kbootstrap.facts.fact import read_facts
from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.layouts.layout import Layout
from kbootstrap.smoke.results import Item, Patience, Result, Verdict
from kbootstrap.transport.connection import Connection

LARGE_BYTES = 2**20
"""The largest Secret or ConfigMap."""

_KEY = "/kbootstrap/smoke-test"
_TRANSACTION = f'value("{_KEY}") = "{"x" * LARGE_BYTES}"\n\n\ndel {_KEY}\n\n'.encode()
"""etcd checks its size as for a write. It deletes an absent key, so it makes no revision that backups would record."""


def check_member(host: Connection, layout: Layout, patience: Patience) -> list[Result]:
    """Test that a host's member accepts a request of the size of a large object, and that there is no alarm."""

    def attempt() -> list[Result]:
        done = host.run(etcdctl_command(layout.etcdctl, "txn", seconds=round(5 * host.scale)), stdin=_TRANSACTION)
        error = "" if done.ok else (done.errors or "etcdctl txn fails").splitlines()[-1]
        request = Result.of(Item.LARGE_REQUEST, host.name, error)
        if (status := read_facts(host, (layout.etcd_status,))[layout.etcd_status]) is None:
            return [request, Result(Item.ALARMS, host.name, Verdict.UNKNOWN, "the member does not respond")]
        kinds = sorted({alarm.kind for alarm in status.active_alarms})
        return [request, Result.of(Item.ALARMS, host.name, " and ".join(kinds))]

    return patience.settle(attempt)
