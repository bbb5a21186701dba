"""A printable disaster recovery runbook with the cluster's own names and addresses."""

from collections.abc import Iterator
from pathlib import Path

import kbootstrap
from kbootstrap.components.control_plane.etcd import DATA, USER, peer_url
from kbootstrap.components.etcd.backup import DIRECTORY
from kbootstrap.components.etcd.etcd_tools import ETCDCTL, ETCDUTL
from kbootstrap.components.etcd.members import BUMP_REVISION
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.kubeadm import MANIFESTS
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.kms import Kms, backup_notice
from kbootstrap.pki import paths
from kbootstrap.planning.artifacts import release_of
from kbootstrap.records.signers import known_signers
from kbootstrap.render.renderer import render_in
from kbootstrap.resources import directory


def runbook(cluster: Cluster, inventory: Path) -> str:
    """Render the runbook as Markdown. It contains no secrets, only their locations."""
    backup, kms = cluster.settings.backup, cluster.settings.kube_apiserver.kms
    values = {
        "version": kbootstrap.__version__,
        "cluster": cluster.name,
        "kubernetes": cluster.kubernetes,
        "etcd": release_of(cluster).etcd,
        "endpoint": f"{cluster.endpoint_host}:{cluster.settings.endpoint.port}",
        "inventory": inventory,
        "hosts": [_host_row(host) for host in cluster.hosts],
        "members": [{"name": host.name, "url": peer_url(host)} for host in cluster.etcd_members],
        "control_planes": [host.name for host in cluster.control_planes],
        "recipients": backup.recipients,
        "signers": ", ".join(sorted(known_signers(cluster))),
        "schedule": backup.schedule,
        "targets": list(_target_rows(cluster)),
        "directory": DIRECTORY,
        "data": DATA,
        "user": USER,
        "keys": (paths.PKI, paths.ENCRYPTION_CONFIG),
        "kms": kms if isinstance(kms, Kms) else None,
        "kms_notice": backup_notice(kms),
        "tool": layout_of(cluster).tool,
        "manifests": MANIFESTS,
        "etcdctl": ETCDCTL,
        "etcdutl": ETCDUTL,
        "bump": BUMP_REVISION,
    }
    return render_in(directory("templates"), "restore/runbook.md.j2", **values)


def _host_row(host: Host) -> dict[str, object]:
    port = f" port {host.ssh.port}" if host.ssh.port != 22 else ""
    ssh = f"{host.ssh.user}@{host.ssh_address or host.address}{port}"
    return {"name": host.name, "address": host.address, "roles": ", ".join(sorted(host.roles)), "ssh": ssh}


def _target_rows(cluster: Cluster) -> Iterator[dict[str, object]]:
    for name, target in cluster.settings.backup.targets.items():
        options = sorted(target.options.items())
        yield {
            "name": name,
            "type": target.type,
            "path": f"{target.path}/{cluster.name}",
            "options": [key if key in target.inline_secrets else f"{key} {value}" for key, value in options],
            "secrets": [f"{key} in {source.file}" for key, source in sorted(target.secrets.items())],
        }
