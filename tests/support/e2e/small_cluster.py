"""Real etcd and kube-apiserver on this machine's loopback, and real backups of them. Does not need root."""

import base64
import gzip
import hashlib
import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pyrage  # type: ignore[import-untyped]

from kbootstrap.agent.backup.config import ROUND_SECONDS
from kbootstrap.agent.storage.names import CHANGES
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.archives.changes import Changes, Value
from kbootstrap.backups.serving.apiserver import start_apiserver
from kbootstrap.backups.serving.etcd import ETCD_BINARIES, NAME, TemporaryMember, _prepare_member
from kbootstrap.backups.serving.maintenance import disarm_alarms
from kbootstrap.backups.serving.replay import replay
from kbootstrap.backups.serving.scratch import LOOPBACK, LocalScratch, free_ports
from kbootstrap.kube.client import ApiAccess, Client
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.files import pki_files
from kbootstrap.private import private_dir
from tests.support.backup_files import CLUSTER, MADE, BackupFactory
from tests.support.e2e.versions import DEFAULT, lab_release

KUBERNETES = DEFAULT
INVENTORY = Cluster(CLUSTER, Version.parse(KUBERNETES), ())


def programs() -> tuple[dict[str, Path], str]:
    """Return the real binaries and the etcd version."""
    release = lab_release()
    found = get_artifacts([*map(release.ref, (*ETCD_BINARIES, "kube-apiserver"))], SourceSettings(), default_cache())
    return {ref.name: artifact.path for ref, artifact in found.items()}, release.etcd


@dataclass(frozen=True, slots=True)
class SmallCluster:
    """A control plane without hosts."""

    scratch: LocalScratch
    programs: dict[str, Path]
    etcd: str
    maker: BackupFactory
    member: TemporaryMember
    api: Client

    def post(self, path: str, body: dict[str, Any]) -> None:
        """Create an object."""
        self.api.create(path, body)

    def secret(self, name: str) -> None:
        self.post("/api/v1/namespaces/default/secrets", {"metadata": {"name": name}, "stringData": {"password": name}})

    def put(self, values: Mapping[bytes, bytes]) -> None:
        """Write to etcd directly."""
        changes = Changes(0, MADE)
        for key, value in values.items():
            changes.values.put(key, Value(base64.b64encode(value).decode()))
        replay(self.scratch, self.member, changes)

    def raise_alarm(self, alarm: str) -> None:
        gateway = Client(ApiAccess(int(self.member.url.rpartition(":")[2]), self.member.credentials), "test")
        gateway.create("/v3/maintenance/alarm", {"action": "ACTIVATE", "memberID": "1", "alarm": alarm})

    def backup(self) -> BackupFactory:
        """Return a factory of real backups of the current state."""
        snapshot = self.scratch.directory / "snapshot.db"
        snapshot.unlink(missing_ok=True)
        self.member.client.run("snapshot", "save", str(snapshot))
        output = self.scratch.run(
            (self.programs["etcdutl"], "snapshot", "status", snapshot, "--write-out=json"), seconds=60
        )
        status = json.loads(output)
        hashed = self.member.client.query("endpoint", "hashkv", f"--rev={status['revision']}")
        facts = {
            "revision": status["revision"],
            "keys": status["totalKey"],
            "hash": status["hash"],
            "hashkv": {
                "revision": status["revision"],
                "hash": hashed[0]["HashKV"]["hash"],
                "compact_revision": hashed[0]["HashKV"].get("compact_revision", 0),
                "members": {},
            },
            "etcd": self.etcd,
            "kubernetes": KUBERNETES,
        }
        return replace(self.maker, database=snapshot.read_bytes(), facts=facts)


def segment_lines(number: int, after: int, writes: Sequence[tuple[bytes, bytes | None]]) -> bytes:
    """Return what a recorder gets from etcdctl in its round `number` after a backup. None deletes a key."""
    lines, arrival = [], int(MADE.timestamp() + number * ROUND_SECONDS + 1) * 1000
    for revision, (key, value) in enumerate(writes, after + 1):
        entry = {"key": base64.b64encode(key).decode(), "create_revision": 2, "mod_revision": revision, "version": 2}
        event = {"kv": entry | {"value": base64.b64encode(value).decode()}} if value else {"type": 1, "kv": entry}
        header = {"cluster_id": 2**63, "member_id": 2**63, "revision": revision, "raft_term": 2}
        response = {"Header": header, "Events": [event], "CompactRevision": 0, "Canceled": False, "Created": False}
        lines.append(f"{arrival} {json.dumps(response, separators=(',', ':'))}\n")
    return "".join(lines).encode()


def segment_path(factory: BackupFactory, number: int, after: int, count: int, content: bytes = b"") -> Path:
    """Return the file for the `count` revisions of that round."""
    since, digest = int(MADE.timestamp() + number * ROUND_SECONDS) * 1000, hashlib.sha256(content).hexdigest()[:16]
    (directory := factory.directory / CHANGES).mkdir(exist_ok=True)
    return (
        directory
        / f"{since}-{since + ROUND_SECONDS * 1000}-{after}-{after + count}-{digest}-cdf818194e3a8c32-cp1.gz.age"
    )


def write_segment(factory: BackupFactory, number: int, after: int, writes: Sequence[tuple[bytes, bytes | None]]) -> int:
    """Write the segment of that round, and return its size."""
    content = pyrage.encrypt(gzip.compress(segment_lines(number, after, writes), 6), [factory.key.to_public()])
    return segment_path(factory, number, after, len(writes), content).write_bytes(content)


class _WithWebhooks(LocalScratch):
    """Starts the apiserver with the admission webhooks that a rehearsal turns off. Their Services stay unreachable."""

    def start(self, name: str, argv: Sequence[object]) -> None:
        super().start(name, [word for word in argv if not str(word).startswith("--disable-admission-plugins=")])


@contextmanager
def small_cluster(directory: Path) -> Iterator[SmallCluster]:
    """Start a local control plane; backups go to `directory`."""
    tools, etcd = programs()
    pki = create_pki(CLUSTER, datetime.now(UTC), 3650)
    keys = {file.path: file.content for file in pki_files(pki)}
    with private_dir() as place:
        scratch = _WithWebhooks(place)
        client, peer = (f"https://{LOOPBACK}:{port}" for port in free_ports(2))
        member = _prepare_member(scratch, pki, client, tools["etcdctl"])
        scratch.start(
            "etcd",
            (tools["etcd"], f"--name={NAME}", f"--data-dir={place}/data", f"--listen-client-urls={client}",
             f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}",
             f"--initial-advertise-peer-urls={peer}", f"--initial-cluster={NAME}={peer}",
             f"--cert-file={member.certificate}", f"--key-file={member.key}",
             f"--trusted-ca-file={member.ca}", "--client-cert-auth", f"--peer-cert-file={member.certificate}",
             f"--peer-key-file={member.key}", f"--peer-trusted-ca-file={member.ca}", "--unsafe-no-fsync"),
        )  # fmt: skip
        disarm_alarms(scratch, "etcd", member.client, 60)
        api = start_apiserver(scratch, tools["kube-apiserver"], keys, pki, member)
        try:
            yield SmallCluster(scratch, tools, etcd, BackupFactory(directory, pki=pki), member, api)
        finally:
            scratch.stop()
