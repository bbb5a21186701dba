"""Checks that rclone can use the backup targets as they are written."""

import re
from collections.abc import Iterator

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.backup import Target
from kbootstrap.model.validation.schema_errors import did_you_mean
from kbootstrap.model.yaml.document import Location

BACKENDS = frozenset(
    """alias archive azureblob azurefiles b2 box cache chunker cloudinary combine compress crypt doi dosya drime
    drive dropbox fichier filefabric filelu filen filescom ftp gcs gofile googlecloudstorage googlephotos gphotos hasher
    hdfs hidrive http huaweidrive iclouddrive imagekit internetarchive internxt jottacloud kdrive koofr linkbox local
    mailru mega memory netstorage onedrive oos opendrive oracleobjectstorage pcloud pikpak pixeldrain premiumizeme
    protondrive putio qingstor quatrix s3 seafile sftp shade sharefile sia smb storj sugarsync swift tardigrade ulozto
    union webdav yandex zoho""".split()  # noqa: SIM905
)
"""The types of rclone 1.76."""

_S3_PROVIDERS = {"minio": "Minio", "ceph": "Ceph", "r2": "Cloudflare", "wasabi": "Wasabi", "garage": "Other"}
_NOT_BACKENDS = {
    **{
        name: f"write type: s3, with options: {{provider: {provider}, endpoint: URL}}"
        for name, provider in _S3_PROVIDERS.items()
    },
    **dict.fromkeys(
        ("nfs", "file", "filesystem"), "write type: local, with the `path` at which every etcd host has mounted it"
    ),
    **dict.fromkeys(("ssh", "scp", "rsync"), "write type: sftp, with options: {host: HOST, user: USER}"),
    "aws": "write type: s3, with options: {provider: AWS, region: REGION}",
    "azure": "write type: azureblob",
    "backblaze": "write type: b2",
    "cifs": "write type: smb",
    "gcp": "write type: gcs",
}
_IGNORED_OPTIONS = {
    "s3": {
        "bucket": "begin `path` with the bucket",
        **dict.fromkeys(("endpoint_url", "s3_url", "url", "host"), "write endpoint"),
        **dict.fromkeys(("access_key", "aws_access_key_id"), "write access_key_id"),
        **dict.fromkeys(("secret_key", "aws_secret_access_key"), "write secret_access_key"),
    },
    "sftp": {"username": "write user", "hostname": "write host"},
}
"""What other clients call an option. rclone ignores options that it does not know."""
_REMOTE_PATH = re.compile(r"(?P<scheme>[a-z0-9]+)://(.*@)?(?P<server>[^/]*)(?P<rest>.*)|([^/]*@)?[^/:]*:(?P<path>.*)")
"""A URL, or REMOTE:PATH. No named group has the credentials."""


def check_targets(cluster: Cluster) -> Iterator[Problem]:
    """Check each target's type, path and options: errors if no upload can succeed, otherwise warnings."""
    for name, target in cluster.settings.backup.targets.items():
        where = ("backup", "targets", name)
        if target.type in BACKENDS:
            yield from _check_path((*where, "path"), target)
            yield from _check_options(where, target)
        elif hint := _NOT_BACKENDS.get(target.type):
            yield Problem.at((*where, "type"), f"rclone has no backend {target.type!r}", hint)
        else:  # a later version may have it
            better = did_you_mean(target.type, BACKENDS, likeness=0.7)
            hint = f"did you mean {better!r}?" if better else "`rclone help backends` lists them"
            yield Problem.at((*where, "type"), f"{target.type!r} is not a known rclone backend", hint, warning=True)


def _check_path(where: Location, target: Target) -> Iterator[Problem]:
    if match := _REMOTE_PATH.fullmatch(target.path):
        if target.type == "local":
            hint = "write the absolute path at which every etcd host has mounted it"
        elif match["scheme"] in ("s3", "gs", "b2"):
            hint = f"write {match['server']}{match['rest']}"
        else:
            path = match["path"] or (match["rest"] or "").removeprefix("" if target.type == "sftp" else "/")
            hint = f"write {path or 'only the bucket or directory'}; the server belongs in `options`"
        # A file server creates a directory of that name, which may hold backups by now. Ceph has TENANT:BUCKET.
        can_work = target.type != "s3" or not match["scheme"]
        yield Problem.at(where, "this is a URL or a remote, not a path", hint, warning=can_work)
    elif target.type == "local" and not target.path.startswith("/"):
        hint = "a directory on the etcd hosts, such as /mnt/backups"
        yield Problem.at(where, f"{target.path!r} is not an absolute path", hint, warning=True)
    elif target.type == "sftp" and target.path.startswith("~/"):
        hint = f"write {target.path[2:]}, which is relative to the user's home"
        yield Problem.at(where, "rclone creates a directory named '~'", hint, warning=True)


def _check_options(where: Location, target: Target) -> Iterator[Problem]:
    if target.type == "sftp" and not {"host", "hostname", "ssh"} & {*target.options, *target.secrets}:
        yield Problem.at(where, "this target names no server", "options: {host: HOST, user: USER}", warning=True)
    for key, names in (("options", target.options), ("secrets", target.secrets)):
        for name in names:
            if hint := _IGNORED_OPTIONS.get(target.type, {}).get(name):
                yield Problem.at((*where, key, name), "rclone ignores this option", hint, warning=True)
