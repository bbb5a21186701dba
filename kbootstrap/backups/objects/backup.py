"""Read a backup's objects through a scratch apiserver, and run kubectl against it."""

import os
import re
import subprocess
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.backups.archives.opening import OpenBackup
from kbootstrap.backups.objects.api import Key, Listing, ObjectApi
from kbootstrap.backups.objects.kinds import TRANSIENT
from kbootstrap.backups.objects.scope import Scope
from kbootstrap.backups.serving.apiserver import READER
from kbootstrap.backups.serving.etcd import CERTIFICATE_DAYS
from kbootstrap.backups.serving.scratch import LOOPBACK, LocalScratch
from kbootstrap.backups.serving.serve import scratch_apiserver, scratch_etcd
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Sink, reported_phase
from kbootstrap.kube.client import ApiError
from kbootstrap.kube.etcd import EtcdClient
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki.ca import CA
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.planning.local_commands import local_binary
from kbootstrap.private import private_dir

_OTHER_SERVER = re.compile(r"--(kubeconfig|server|context|cluster)(=|$)|-s")
_SIGNAL_EXIT = 128
"""A shell reports a process that a signal ended with this code plus the signal's number."""


def read_backup(cluster: Cluster, backup: OpenBackup, scope: Scope, emit: Sink) -> Listing:
    """Read the cluster-scoped objects of a backup, and those of the scope's namespaces. Raises BackupUnusable."""
    with scratch_etcd(cluster, backup, emit) as etcd:
        api = ObjectApi.of(scratch_apiserver(etcd, emit).access)
        with reported_phase(emit, "read"):
            listing = api.read(scope.namespaces or None, TRANSIENT, None)
            read_unlisted(listing, api, etcd.member.client, scope)
    return listing


def read_unlisted(listing: Listing, api: ObjectApi, etcd: EtcdClient, scope: Scope) -> None:
    """Add the custom resources that could not be listed, by reading them one at a time under the names in etcd.

    Listing objects that are stored in different versions needs their conversion webhook, which is unreachable.
    """
    for kind in list(listing.unreadable):
        resource = listing.resources[kind]
        prefix = f"/registry/{resource.group}/{resource.plural}/"
        entries = etcd.get(prefix, "--prefix", "--keys-only").entries
        with suppress(ApiError):  # the kind stays unreadable
            for key, _ in entries:
                namespace, _, name = key.removeprefix(prefix).rpartition("/")
                if not namespace or not scope.namespaces or namespace in scope.namespaces:
                    item = api.get_unconverted(resource, namespace, name)
                    listing.objects[Key.of(item)] = item
            del listing.unreadable[kind]


def describe_unreadable(listing: Listing, source: str) -> list[str]:
    """Say for each kind that could not be listed why its objects are left out."""
    return [
        f"{listing.resources[kind].name} cannot be read from {source}: {error}"
        for kind, error in sorted(listing.unreadable.items())
    ]


def require_kubectl_arguments(arguments: Sequence[str]) -> None:
    """Raise InvalidInput if there are no arguments, or if one would direct kubectl away from the backup."""
    if not arguments:
        raise InvalidInput("kubectl's arguments are missing", hint="e.g. kbootstrap backup kubectl -- get pods -A")
    if flag := next(filter(_OTHER_SERVER.match, arguments), None):
        raise InvalidInput(f"{flag.partition('=')[0]} would direct kubectl away from the backup", hint="remove it")


def find_kubectl(cluster: Cluster, backup: OpenBackup, emit: Sink) -> Path:
    """Return the kubectl of the backup's release for this machine. Raises ArtifactError."""
    return local_binary(cluster, ArtifactRef("kubectl", backup.archive.manifest.kubernetes), emit)


def run_kubectl(binary: Path, arguments: Sequence[str], port: int, ca: CA) -> int:
    """Run kubectl as the read-only user of the scratch apiserver on `port`, and return its exit code."""
    certificate, key = issue_certificate(ca, READER, datetime.now(UTC), CERTIFICATE_DAYS)
    config = kubeconfig_text(
        server_url=f"https://{LOOPBACK}:{port}", cluster_name="backup", user=READER.common_name,
        ca=ca.certificate, certificate=certificate, key=key,
    )  # fmt: skip
    with private_dir() as directory:
        file = LocalScratch(directory).write("config", config.encode())
        own = {"KUBECONFIG": str(file), "KUBECACHEDIR": str(directory)}
        code = subprocess.run([binary, *arguments], env={**os.environ, **own}, check=False).returncode
    return code if code >= 0 else _SIGNAL_EXIT - code
