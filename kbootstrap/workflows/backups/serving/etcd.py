"""Check a backup's database with etcdutl, and run it as an isolated etcd member."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from ipaddress import IPv4Address
from pathlib import Path

from kbootstrap.pki.ca import Pki
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.workflows.backups.archives.errors import BackupDamaged, Unproven
from kbootstrap.workflows.backups.archives.manifest import Manifest
from kbootstrap.workflows.backups.serving.maintenance import disarm_alarms
from kbootstrap.workflows.backups.serving.scratch import LOOPBACK, Rejected, ScratchEnvironment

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
    """Check that the etcd snapshot has the revision, key count and hash in the backup's manifest.

    Raises BackupDamaged, or CommandFailed if it could not be checked.
    """
    try:
        output = scratch.run((etcdutl, "snapshot", "status", database, "--write-out=json"), seconds=READ_SECONDS)
    except Rejected as error:
        raise BackupDamaged("etcd cannot read the snapshot in the backup", output=error.output) from error
    status = json.loads(output)
    wanted = {"revision": manifest.revision, "totalKey": manifest.keys, "hash": manifest.hash}
    _require_same("the snapshot", wanted, {name: status.get(name) for name in wanted}, BackupDamaged)


def _require_same(
    what: str, wanted: Mapping[str, object], found: Mapping[str, object], kind: type[BackupDamaged] | type[Unproven]
) -> None:
    mismatches = [f"{name} is {found[name]}, not {value}" for name, value in wanted.items() if found[name] != value]
    if mismatches:
        raise kind(f"{what} does not match the manifest: {', '.join(mismatches)}")


@dataclass(frozen=True, slots=True)
class Member:
    """An etcd member in the scratch environment. Clients need a certificate from the backup's etcd CA."""

    url: str
    ca: Path
    certificate: Path
    key: Path
    etcdctl: Path

    def run_etcdctl(self, scratch: ScratchEnvironment, *arguments: str, seconds: float = COMMAND_SECONDS) -> str:
        """Run etcdctl and return its JSON output. Raises CommandFailed."""
        environment = {
            "ETCDCTL_ENDPOINTS": self.url,
            "ETCDCTL_CACERT": str(self.ca),
            "ETCDCTL_CERT": str(self.certificate),
            "ETCDCTL_KEY": str(self.key),
        }
        return scratch.run(
            (self.etcdctl, f"--command-timeout={seconds:.0f}s", *arguments, "--write-out=json"),
            seconds=seconds * 2,
            environment=environment,
        )


def start_member(
    scratch: ScratchEnvironment,
    binaries: Mapping[str, Path],
    database: Path,
    manifest: Manifest,
    pki: Pki,
    bump: int = 0,
) -> Member:
    """Restore the snapshot in the scratch environment, and return a one-member etcd running on it. Raises Unproven.

    `bump` is added to its revision. It has no alarms, and replaces a member that was started before.
    """
    scratch.stop()
    scratch.run(("rm", "-rf", "data"), seconds=READ_SECONDS)
    client, peer = (f"https://{LOOPBACK}:{port}" for port in scratch.ports(2))
    member = _credentials(scratch, pki, client, binaries["etcdctl"])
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
    disarm_alarms(scratch, process, partial(member.run_etcdctl, scratch), START_SECONDS)
    return member


def _credentials(scratch: ScratchEnvironment, pki: Pki, url: str, etcdctl: Path) -> Member:
    spec = CertificateSpec(NAME, addresses=(IPv4Address(LOOPBACK),), server=True, client=True)
    certificate, key = issue_certificate(pki.etcd, spec, datetime.now(UTC), CERTIFICATE_DAYS)
    return Member(
        url=url,
        ca=scratch.write("etcd-ca.crt", pki.etcd.certificate),
        certificate=scratch.write("etcd.crt", certificate),
        key=scratch.write("etcd.key", key),
        etcdctl=etcdctl,
    )


def require_contents(scratch: ScratchEnvironment, member: Member, manifest: Manifest) -> bool:
    """Check the restored etcd's revision and keyspace hash against the backup's manifest. Raises Unproven.

    Return whether the hash was compared.
    """
    revision, _ = read_position(scratch, member)
    if revision < manifest.revision:  # it is higher once a lease has expired, or if the last write was compacted away
        raise Unproven(f"the restored data has the revision {revision}, not {manifest.revision} as in the manifest")
    return _compare_hash(scratch, member, manifest)


def read_position(scratch: ScratchEnvironment, member: Member) -> tuple[int, int]:
    """Return the member's revision and its number of live keys."""
    found = json.loads(member.run_etcdctl(scratch, "get", "", "--from-key", "--keys-only", "--limit=1"))
    return found["header"]["revision"], found.get("count", 0)


def _compare_hash(scratch: ScratchEnvironment, member: Member, manifest: Manifest) -> bool:
    """Check the restored keyspace hash against the manifest. Return False if not comparable, as after compaction."""
    expected = manifest.hashkv
    if expected is None or expected.revision > manifest.revision:
        return False
    try:
        output = member.run_etcdctl(scratch, "endpoint", "hashkv", f"--rev={expected.revision}", seconds=READ_SECONDS)
    except Rejected as error:
        if "has been compacted" in (error.output or ""):
            return False
        raise
    response = json.loads(output)[0]["HashKV"]
    if expected.compact_revision is None or response.get("compact_revision", 0) != expected.compact_revision:
        return False
    _require_same("the restored data", {"hash": expected.hash}, {"hash": response.get("hash")}, Unproven)
    return True
