"""Which versions of etcd and Kubernetes restore a backup."""

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.backups.archives.errors import WrongVersion
from kbootstrap.backups.archives.manifest import Manifest
from kbootstrap.errors import Advice
from kbootstrap.events import Note, Sink
from kbootstrap.hosts.foreign_daemons import with_running_versions
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.versions import Version
from kbootstrap.planning.artifacts import release_of

REBUILD = (
    "on new hosts, install kubeadm's packages of the backup's version, unpack its `keys.tar`, and restore with"
    " `cluster.managed_by` (`kbootstrap manual kubeadm restore-onto-new-kubeadm-hosts`)"
)


def can_read(reader: Version, writer: Version) -> bool:
    """Whether etcd or Kubernetes reads another version's data: that of its own minor release or the one before."""
    return reader.major == writer.major and reader.minor - writer.minor in (0, 1)


def require_versions(manifest: Manifest, cluster: Cluster, release: ReleaseSet) -> None:
    """Raise WrongVersion unless the cluster's etcd and Kubernetes versions can read the backup."""
    is_own = not layout_of(cluster).tool
    kubernetes = cluster.kubernetes if is_own else Version.parse(release.kubernetes)
    oldest = min(Version.parse(known.newest) for known in load_catalogue().releases.values())
    written = Version.parse(manifest.kubernetes)
    reader = oldest if written.minor < oldest.minor else written
    for part, old, new, setting in (
        ("Kubernetes", manifest.kubernetes, kubernetes, f"kubernetes: {reader}"),
        ("etcd", manifest.etcd, Version.parse(release.etcd), f"artifacts: {{versions: {{etcd: {manifest.etcd}}}}}"),
    ):
        if not can_read(new, Version.parse(old)):
            others = Advice("{} shows other backups; `--namespace` restores objects from any version", "backup list")
            raise WrongVersion(
                f"the backup {manifest.id} was taken with {part} {old}, but the cluster would run {part} {new}",
                hint=f"set `{setting}` in the inventory, and run the command again"
                if is_own and can_read(reader, written)
                else others + f"; or {REBUILD}",
            )


def restoring_release(cluster: Cluster, manifest: Manifest, emit: Sink) -> ReleaseSet | None:
    """Return the versions with which a restore would open a backup; None if only the backup's own remain."""
    if layout_of(cluster).tool:
        cluster = with_running_versions(cluster)
        if {part for versions in cluster.kept_versions.values() for part in versions} != {"etcd", "kubernetes"}:
            return None
    try:
        require_versions(manifest, cluster, release := release_of(cluster))
    except WrongVersion as error:
        emit(Note(f"{error.message}, so `restore` refuses it as things are: {error.hint}", level="warning"))
        return None
    return release
