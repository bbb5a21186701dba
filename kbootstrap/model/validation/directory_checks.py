"""Check that the directories which the inventory names for the user's data are outside of kbootstrap's own."""

from collections.abc import Iterator
from pathlib import PurePosixPath
from typing import NamedTuple

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster, volumes_dir
from kbootstrap.model.yaml.document import Location

RESET_DIRECTORIES = tuple(
    PurePosixPath(path)
    for path in """/etc/kbootstrap /etc/kubernetes /opt/kbootstrap /run /var/cache/kbootstrap /var/lib/cni
    /var/lib/containerd /var/lib/etcd /var/lib/kbootstrap /var/lib/kube-proxy /var/lib/kube-registry /var/lib/kubelet
    /var/log/containers /var/log/kube-edge /var/log/kubernetes /var/log/pods""".split()  # noqa: SIM905
)
"""The directories of a host from which a reset deletes."""


class UserDirectory(NamedTuple):
    """A directory on the hosts with the user's data, and the key that names it."""

    key: Location
    path: PurePosixPath
    holds: str


def user_directories(cluster: Cluster) -> Iterator[UserDirectory]:
    """Yield the directory of the volumes, and those of the backup targets on the hosts."""
    if volumes := volumes_dir(cluster):
        yield UserDirectory(("addons", "local-path", "path"), volumes, "the volumes")
    for name, target in cluster.settings.backup.targets.items():
        if target.type == "local":
            key = ("backup", "targets", name, "path")
            yield UserDirectory(key, PurePosixPath(target.path), f"the backups at the target {name}")


def check_user_directories(cluster: Cluster, *, warning: bool) -> Iterator[Problem]:
    """Report data within a directory that is wiped. A reset would have to move it, and no pod or backup finds it."""
    for key, path, _ in user_directories(cluster):
        for directory in filter(path.is_relative_to, RESET_DIRECTORIES):
            message = f"{path} is within {directory}, which `reset` and `node replace` wipe"
            yield Problem.at(key, message, "name a directory of its own, such as one in /srv", warning=warning)
