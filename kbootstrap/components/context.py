"""`HostContext`: the inventory, facts, artifacts and keys from which a component computes a host's steps."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path, PurePosixPath

from kbootstrap.agent.storage.signatures import KeyFile
from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.images.layout import PublishedImage
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.distros.catalogue import distro_of
from kbootstrap.distros.distro import Distro
from kbootstrap.errors import UnusableFiles
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.objects.manifests import Object
from kbootstrap.model.policy.membership import NOBODY_LEAVING, Leaving
from kbootstrap.model.proxy_config import ProxyConfig
from kbootstrap.model.sections import dns
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.values.passwords import StoredPassword
from kbootstrap.pki.ca import Pki
from kbootstrap.steps.step import Step


@dataclass(frozen=True, slots=True)
class HostContext:
    """One host of a cluster, as a component sees it.

    - `facts`: gathered on connecting to the host (see facts/system/identity.py); not the facts that steps request.
    - `artifacts`: by name, e.g. "kubelet".
    - `keys`: the cluster's CAs and keys; None on another tool's hosts, which keep their own.
    - `signing_key`: the key that signs backups; None if the plan installs none.
    - `pulls`: the references of the system images that this node pulls itself.
    - `chart_images`: the references of the images of the add-ons' charts; None if the charts are unavailable.
    - `packages`: the .debs that this host would need from the artifact server; None if it has its own package sources.
    - `files`: the contents of the files on the control machine that the inventory references (registry CAs and
      passwords, application certificates and keys).
    - `manifests`: the user's own objects, by their name in the inventory.
    - `charts`: the pending steps for Helm releases.
    - `limit`: the hosts that this run is limited to; None for all hosts.
    - `joining`: the hosts whose etcd members join an existing cluster.
    - `leaving`: the hosts that have lost the etcd role.
    - `images`: for the cluster's own registry, if nodes cannot pull them from elsewhere.
    - `reserves`: whether the cluster's nodes reserve resources for the system by default.
    - `fast_failover`: whether the cluster has the fast failover timing.
    - `kubeadm_defaults`: whether the cluster was created with kubeadm's DNS port and token lifetime.
    - `isolated`: whether the cluster is a restored copy whose pods must reach nothing outside of it.
    - `has_store_auth`: whether the stores of metrics and logs ask for a credential; only an old bundle prevents that.
    - `dns_port`: the port of CoreDNS's pods to which the Service forwards.
    """

    cluster: Cluster
    host: Host
    facts: Facts
    release: ReleaseSet
    artifacts: Mapping[str, Artifact]
    keys: Pki | None
    now: datetime
    packages: tuple[Artifact, ...] | None = None
    files: Mapping[Path, bytes] = field(default_factory=dict, repr=False)
    secrets: Mapping[StoredPassword, bytes] = field(default_factory=dict, repr=False)
    manifests: Mapping[str, tuple[Object, ...]] = field(default_factory=dict, repr=False)
    charts: tuple[Step, ...] = field(default=(), repr=False)
    http_proxy: ProxyConfig | None = None
    limit: frozenset[str] | None = None
    joining: frozenset[str] = frozenset()
    leaving: Leaving = NOBODY_LEAVING
    images: tuple[PublishedImage, ...] = ()
    reserves: bool = False
    fast_failover: bool = False
    kubeadm_defaults: bool = True
    isolated: bool = False
    has_store_auth: bool = True
    dns_port: int = dns.PORT
    pulls: frozenset[str] = frozenset()
    chart_images: tuple[str, ...] | None = ()
    signing_key: KeyFile | None = None
    installed_copy: Callable[[Host, PurePosixPath, str], bytes | None] = lambda _host, _path, _section: None

    def content(self, path: PurePosixPath, section: str, source: Path | Callable[[], bytes]) -> bytes:
        """Return the content for the host's `path`: the local file `source`, or what `source` makes of local files.

        If one of those cannot be used, it is the content that this host has, or a peer with the same `section` of the
        settings. Raises UnusableFiles if there is none.
        """
        try:
            return self.files[source] if isinstance(source, Path) else source()
        except UnusableFiles:
            if (copy := self.installed_copy(self.host, path, section)) is None:
                raise
            return copy

    @property
    def pki(self) -> Pki:
        """The cluster's CAs and keys, for the components that only kbootstrap's own hosts get."""
        if self.keys is None:
            raise LookupError(f"{self.host.name} belongs to another tool, which has its keys")
        return self.keys

    @property
    def settings(self) -> Settings:
        """The host's settings, with the overrides of its groups and its own."""
        return self.cluster.settings_for(self.host)

    @property
    def distro(self) -> Distro:
        """The host's family of distributions."""
        return distro_of(self.facts[Identity()])
