"""All that a component may know."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.artifacts.layout import PublishedImage
from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.facts.fact import Facts
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.manifests import Object
from kbootstrap.model.membership import NOBODY_LEAVING, Leaving
from kbootstrap.model.passwords import StoredPassword
from kbootstrap.model.way_out import WayOut
from kbootstrap.pki.authority import Pki
from kbootstrap.steps.step import Step


@dataclass(frozen=True, slots=True)
class Site:
    """One host of a cluster, as a component sees it.

    `facts` are those read when the host was opened (see facts/identity.py), not those that steps ask for.
    `artifacts` are by name, e.g. "kubelet"; `packages` are the .debs that this host would need from the depot,
    None when it has package sources of its own. `files` are the contents of the files on the control machine that
    the inventory names (registries' authorities and passwords, applications' certificates and keys). `manifests` are
    people's own objects, by their name in the inventory, and `charts` what is due with releases of Helm. `limit` are
    the hosts that this run is about, None when it is about all. `joining` are those whose etcd members join others
    that are there, `leaving` those that have lost the etcd role. `images` are for the cluster's own registry, where
    nodes cannot pull them from elsewhere.
    """

    cluster: Cluster
    host: Host
    facts: Facts
    release: ReleaseSet
    artifacts: Mapping[str, Artifact]
    pki: Pki
    now: datetime
    packages: tuple[Artifact, ...] | None = None
    files: Mapping[Path, bytes] = field(default_factory=dict, repr=False)
    secrets: Mapping[StoredPassword, bytes] = field(default_factory=dict, repr=False)
    manifests: Mapping[str, tuple[Object, ...]] = field(default_factory=dict, repr=False)
    charts: tuple[Step, ...] = field(default=(), repr=False)
    way_out: WayOut | None = None
    limit: frozenset[str] | None = None
    joining: frozenset[str] = frozenset()
    leaving: Leaving = NOBODY_LEAVING
    images: tuple[PublishedImage, ...] = ()


Component = Callable[[Site], list[Step]]
