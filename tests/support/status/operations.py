"""The status of a cluster with unfinished operations."""

from kbootstrap.facts.installed.versions import BinaryVersions
from kbootstrap.facts.system.paths import PathStat
from kbootstrap.model.versions import Version
from kbootstrap.planning.versions import VERSIONS
from kbootstrap.records.record import RECORD, OperationRecord, Unfinished
from kbootstrap.records.request import request_of

MIXED = {
    name: {VERSIONS: {"kube-apiserver": BinaryVersions(Version.parse(version), None)}}
    for name, version in (("cp2", "1.36.4"), ("cp3", "1.37.1"))
}


def recorded(command):
    words = tuple(command.split())
    hosts = words[2:3] if words[0] == "node" else ()
    details = {"who": "ada@ops", "since": "today", "progress": "at cp2", "error": "it failed"}
    record = OperationRecord(
        serial=1, operations=[Unfinished(kind=request_of(words).kind, arguments=words, hosts=hosts, **details)]
    )
    return {"cp1": {RECORD: PathStat("file", content=record.model_dump_json().encode())}}
