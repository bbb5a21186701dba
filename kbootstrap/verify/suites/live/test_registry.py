"""The built-in registry, as one of its users."""

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.images import ImageName
from kbootstrap.pki import paths
from kbootstrap.shell import sh
from kbootstrap.verify.runner.session import SessionSpec
from kbootstrap.verify.support.fanout import HostGroup
from kbootstrap.verify.support.queries import status_code


def test_reserved_images(hosts: HostGroup, cluster: Cluster, spec: SessionSpec, control_plane: Host) -> None:
    """A user cannot push to the repository of an image that kbootstrap runs."""
    # The refusal precedes the check of the password, so a registry that lacks it responds with 401, and stores nothing.
    settings, image = cluster.settings.registry, ImageName.parse(spec.image)
    url = f"https://{control_plane.address}:{settings.port}/v2/{image.path}/manifests/{image.version}"
    login = f"{next(iter(settings.users))}:"
    command = sh(t"{status_code(cluster)} --cacert {paths.CA_CERTIFICATE} --request PUT --user {login} {url}")
    [status] = hosts.run(command, [control_plane.name]).values()
    assert status == "403", "`kbootstrap up` reserves it; on the host, see: journalctl -u kube-registry-nginx"
