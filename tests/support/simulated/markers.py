"""Marker files in every place of a host where data may be, and which of them a command has deleted unnamed."""

import re
from fnmatch import fnmatchcase

VOLUMES = "/opt/local-path-provisioner"
VOLUME = f"{VOLUMES}/pvc-0a_shop_data/marker"
SCRIPT = "/usr/local/bin/inspect-node"

USERS = (
    *(SCRIPT, "/var/lib/etcd/manual.db", "/var/lib/kubelet/seccomp/own.json", "/var/lib/containerd/own/marker"),
    *("/etc/kubernetes/cloud.conf", "/etc/kubernetes/manifests/own.json", "/etc/kbootstrap/backup.key"),
    *("/opt/kbootstrap/notes", "/var/log/kubernetes/own.log", "/etc/containerd/certs.d/own.example/hosts.toml"),
    *(
        "/var/lib/kubelet/pki/own.key",
        f"{VOLUMES}/exports/marker",
        "/var/backups/kbootstrap/20260101-000000-abcd/member/marker",
    ),
)
"""What an operator has put on any host. No command may delete it, or move it."""
OTHER_CONTAINERD = (
    "/var/lib/containerd/io.containerd.content.v1.content/marker",
    "/etc/containerd/config.toml",
    "/etc/crictl.yaml",
)
"""The user's own containerd, on a host that is no node."""
TEMPORARY = ("/var/lib/kubelet/pods/1/volumes/marker", "/var/log/pods/shop_web_1/marker", OTHER_CONTAINERD[0])
BESIDE_BINARIES = "/opt/kbootstrap/etcd/marker"
BACKUP, AUDIT_LOG = "/var/lib/kbootstrap/backups/marker", "/var/log/kubernetes/audit/marker"
_OF_MEMBERS = (
    *("/var/lib/etcd/member/marker", "/var/lib/etcd/before-20260101-000000-abcd/marker", BACKUP),
    *("/var/lib/kbootstrap/snapshots/marker", "/var/lib/etcd/removed-20260101T000000Z/marker"),
)
_OF_CONTROL_PLANES = (
    *(AUDIT_LOG, "/var/lib/kube-registry/images/marker", "/etc/kubernetes/pki/marker"),
    *("/etc/kubernetes/addons/marker", "/etc/kubernetes/files/kube-apiserver/marker", "/var/lib/kbootstrap/marker"),
)


def _content(path):
    return f"# the marker of {path}, which mentions /opt/kbootstrap/\n"


def mark(sim):
    """Put markers on the hosts that run. cpN and wN are nodes; cpN and etcdN have etcd."""
    for name, host in sim.world.hosts.items():
        paths = [*USERS, BESIDE_BINARIES, *((VOLUME, *TEMPORARY) if name.startswith(("cp", "w")) else OTHER_CONTAINERD)]
        if host.disk.find("/var/lib/etcd/member"):
            paths += _OF_MEMBERS
        if name.startswith("cp") and host.disk.find("/etc/kubernetes/pki"):
            paths += _OF_CONTROL_PLANES
        for path in paths:
            host.disk.put(path, _content(path))
    return sim


def markers(sim):
    """Return each marker, as its host and first path, with the paths that it has now."""
    found = {}
    for name, host in sim.world.hosts.items():
        for path, entry in host.disk.items():
            if isinstance(entry.data, str) and (match := re.match(r"# the marker of (\S+),", entry.data)):
                found.setdefault((name, match[1]), set()).add(path)
    return found


def unnamed(lost, outcome):
    """Return those of the markers that lay below no path which a command has listed as deleted."""
    listed = re.findall(r"! on ([^:]+): delete ([^(]+) \(", outcome.text)
    named = [(host, path) for hosts, paths in listed for host in hosts.split(", ") for path in paths.split(", ")]

    def is_named(host, path):
        return any(host == name and fnmatchcase(f"{path}/", f"{pattern}/*") for name, pattern in named)

    return sorted(marker for marker, paths in lost.items() if not all(is_named(marker[0], path) for path in paths))
