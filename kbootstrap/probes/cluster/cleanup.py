"""Delete the write probes' objects directly from etcd.

Through the API, the namespace controller deletes them one by one, which costs as much as writing them. On two cores,
deleting the objects of one minute at full rate took three minutes and distorted the next measurement.
"""

from collections.abc import Iterator, Sequence

from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Note, Sink
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.probes import kinds
from kbootstrap.probes.application import ProbeNamespace
from kbootstrap.probes.samples import Track
from kbootstrap.probes.spec import object_name

DIGITS = 3
"""Trailing digits of a name that a prefix omits: a thousand objects per transaction, and so per watch response."""


def etcd_prefix(stage: ProbeNamespace) -> str:
    """The etcd key prefix of the probes' ConfigMaps, assuming the API servers use the default --etcd-prefix."""
    return f"/registry/configmaps/{stage.namespace}/"


def delete_probe_objects(etcd: EtcdClient, stage: ProbeNamespace, tracks: Sequence[Track], emit: Sink) -> None:
    """Delete the probes' ConfigMaps from etcd. On failure, report it and leave them to the namespace controller."""
    try:
        for prefix in prefixes(tracks):
            etcd.run("del", "--prefix", f"{etcd_prefix(stage)}{prefix}")
    except KbootstrapError as error:
        emit(Note(f"the probes' objects are left to the namespace controller: {error}"))


def prefixes(tracks: Sequence[Track]) -> Iterator[str]:
    """Yield name prefixes that cover all ConfigMaps written by the probes, a thousand ConfigMaps each."""
    for track in tracks:
        if kinds.kind_of(track.name) in kinds.API_WRITES:
            for serial in range(0, track.highest + 1, 10**DIGITS):
                yield object_name(track.name, serial)[:-DIGITS]
