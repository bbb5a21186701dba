"""Check a backup's database with etcdutl, and run it as an isolated etcd member."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from ipaddress import IPv4Address
from pathlib import Path

from kbootstrap.backups.archives.errors import BackupDamaged, Unproven
from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.backups.serving.maintenance import disarm_alarms
from kbootstrap.backups.serving.scratch import LOOPBACK, Rejected, ScratchEnvironment
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.kube.tls import Credentials
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec

NAME = "rehearsal"
ETCD_BINARIES = ("etcd", "etcdctl", "etcdutl")
CERTIFICATE_DAYS = 1
QUOTA_BYTES = 16 * 2**30
"""Twice etcd's recommended maximum, so that a database that had reached its quota still starts."""
REQUEST_BYTES = 32 * 2**20
"""Enough for a batch of replayed changes that ends with a value of three times etcd's recommended maximum."""

QUICK_ELECTION = ("--heartbeat-interval=20", "--election-timeout=200")

READ_SECONDS = 300.0
START_SECONDS = 120.0
COMMAND_SECONDS = 60.0


def require_snapshot(scratch: ScratchEnvironment, etcdutl: Path, database: Path, manifest: Manifest) -> None:
    """Check that the etcd snapshot has the revision and hash in the backup's manifest.

    The hash covers all keys. Their count is not compared: etcdutl 3.5 includes old revisions in it, and 3.6 does not.
    Raises BackupDamaged, or CommandFailed if it could not be checked.
    """
    try:
        output = scratch.run((etcdutl, "snapshot", "status", database, "--write-out=json"), seconds=READ_SECONDS)
    except Rejected as error:
        raise BackupDamaged("etcd cannot read the snapshot in the backup", output=error.output) from error
    status = json.loads(output)
    wanted = {"revision": manifest.revision, "hash": manifest.hash}
    wrong = [f"{key} is {status.get(key)}, not {value}" for key, value in wanted.items() if status.get(key) != value]
    if wrong:
        raise BackupDamaged(f"the snapshot does not match the manifest: {', '.join(wrong)}")


@dataclass(frozen=True, slots=True)
class TemporaryMember:
    """An etcd member in the scratch environment. Clients need a certificate from the backup's etcd CA."""

    url: str
    ca: Path
    certificate: Path
    key: Path
    credentials: Credentials
    """The contents of those three files."""
    client: EtcdClient
    had_alarms: bool = False
    """Whether its database had alarms, which are now disarmed."""


def start_member(
    scratch: ScratchEnvironment,
    binaries: Mapping[str, Path],
    database: Path,
    manifest: Manifest,
    pki: Pki,
    bump: int = 0,
) -> TemporaryMember:
    """Restore the snapshot in the scratch environment, and return a one-member etcd running on it. Raises Unproven.

    `bump` is added to its revision. It has no alarms, and replaces a member that was started before.
    """
    scratch.stop()
    scratch.run(("rm", "-rf", "data"), seconds=READ_SECONDS)
    client, peer = (f"https://{LOOPBACK}:{port}" for port in scratch.ports(2))
    member = _prepare_member(scratch, pki, client, binaries["etcdctl"])
    cluster = (f"--name={NAME}", f"--initial-cluster={NAME}={peer}", f"--initial-advertise-peer-urls={peer}")
    data = scratch.path("data")
    try:
        scratch.run(
            (binaries["etcdutl"], "snapshot", "restore", database, f"--data-dir={data}", *cluster,
             f"--initial-cluster-token={manifest.id}-{NAME}",
             *((f"--bump-revision={bump}", "--mark-compacted") if bump else ())),
            seconds=READ_SECONDS,
        )  # fmt: skip
    except Rejected as error:
        raise Unproven("etcdutl cannot restore the snapshot in the backup", output=error.output) from error
    arguments = {
        "data-dir": data,
        "listen-client-urls": client,
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "cert-file": member.certificate,
        "key-file": member.key,
        "trusted-ca-file": member.ca,
        "client-cert-auth": "true",
        "peer-cert-file": member.certificate,
        "peer-key-file": member.key,
        "peer-trusted-ca-file": member.ca,
        "peer-client-cert-auth": "true",
        "quota-backend-bytes": QUOTA_BYTES,
        "max-request-bytes": REQUEST_BYTES,
        "unsafe-no-fsync": "true",  # the data is discarded
        "log-level": "warn",
    }
    flags, process = (f"--{name}={value}" for name, value in arguments.items()), "etcd-replay" if bump else "etcd"
    scratch.start(process, (binaries["etcd"], *cluster, *flags, *QUICK_ELECTION))
    return replace(member, had_alarms=bool(disarm_alarms(scratch, process, member.client, START_SECONDS)))


def _prepare_member(scratch: ScratchEnvironment, pki: Pki, url: str, etcdctl: Path) -> TemporaryMember:
    spec = CertificateSpec(NAME, addresses=(IPv4Address(LOOPBACK),), server=True, client=True)
    pem = (pki.etcd.certificate, *issue_certificate(pki.etcd, spec, datetime.now(UTC), CERTIFICATE_DAYS))
    ca, certificate, key = map(scratch.write, ("etcd-ca.crt", "etcd.crt", "etcd.key"), pem, strict=True)
    environment = {
        "ETCDCTL_ENDPOINTS": url,
        "ETCDCTL_CACERT": str(ca),
        "ETCDCTL_CERT": str(certificate),
        "ETCDCTL_KEY": str(key),
    }

    def run(arguments: Sequence[str], seconds: float) -> str:
        return scratch.run((etcdctl, *arguments), seconds=seconds * 2, environment=environment)

    credentials = Credentials(LOOPBACK, *map(bytes.decode, pem))
    return TemporaryMember(url, ca, certificate, key, credentials, EtcdClient(run, COMMAND_SECONDS))


def require_contents(etcd: EtcdClient, manifest: Manifest) -> bool:
    """Check the restored etcd's revision and keyspace hash against the backup's manifest. Raises Unproven.

    Return whether the hash was compared, which is impossible after a compaction.
    """
    revision, _ = etcd.position()
    if revision < manifest.revision:  # it is higher once a lease has expired, or if the last write was compacted away
        raise Unproven(f"the restored data has the revision {revision}, not {manifest.revision} as in the manifest")
    expected = manifest.hashkv
    if expected is None or expected.revision > manifest.revision:
        return False
    try:
        response = etcd.query("endpoint", "hashkv", f"--rev={expected.revision}", seconds=READ_SECONDS)[0]["HashKV"]
    except Rejected as error:
        if "has been compacted" in (error.output or ""):
            return False
        raise
    if expected.compact_revision is None or response.get("compact_revision", 0) != expected.compact_revision:
        return False
    if (actual := response.get("hash")) != expected.hash:
        raise Unproven(f"the restored data does not match the manifest: hash is {actual}, not {expected.hash}")
    return True
