"""Binaries in versioned directories: `/opt/kbootstrap/COMPONENT/VERSION/NAME`, with a `current` link beside them.

An upgrade or a rollback is a new directory, a link and a restart. Binaries for phases that span several hosts are
delivered in advance (the `…-binaries` components): nothing runs them until the link changes.
"""

from dataclasses import dataclass
from pathlib import PurePosixPath

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.components.context import HostContext
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.steps.delivery import ArtifactFile
from kbootstrap.steps.file import File, Link
from kbootstrap.steps.step import Step

OPT = PurePosixPath("/opt/kbootstrap")
LIBEXEC = OPT / "libexec"
"""kbootstrap's scripts that units run. The `host` component creates the directory."""
LOCAL_BIN = PurePosixPath("/usr/local/bin")
LOCAL_COMMANDS = tuple(LOCAL_BIN / name for name in ("ctr", "crictl", "kubectl", "etcdctl", "etcdutl"))


@dataclass(frozen=True, slots=True)
class Binaries:
    """The binaries of one component, all of the same version."""

    component: str
    names: tuple[str, ...]

    @property
    def current(self) -> PurePosixPath:
        """The link to the version in use."""
        return OPT / self.component / "current"

    def path(self, name: str | None = None) -> PurePosixPath:
        """The path of a binary of the active version; by default, of the first one."""
        return self.current / (name or self.names[0])

    def files(self, version: str) -> dict[ArtifactRef, PurePosixPath]:
        """Where the binaries of a version are delivered to."""
        return {ArtifactRef(name, version): OPT / self.component / version / name for name in self.names}

    def deliver(self, ctx: HostContext) -> list[Step]:
        """Return the steps that copy the binaries to their versioned directory on the host, without activating them."""
        artifacts = {name: ctx.artifacts[name] for name in self.names}
        directory = self._directory(ctx)
        sums = "".join(f"{artifact.sha256}  {name}\n" for name, artifact in artifacts.items())
        return [
            *(ArtifactFile(artifact, directory / name) for name, artifact in artifacts.items()),
            File(self._sums(ctx), sums.encode()),
        ]

    def activate(self, ctx: HostContext) -> Step:
        """Return the step that points the `current` link to the directory of the delivered version."""
        return Link(self.current, self._directory(ctx).name)

    def install(self, ctx: HostContext) -> list[Step]:
        """Return the steps that deliver the binaries and activate them at once."""
        return [*self.deliver(ctx), self.activate(ctx)]

    def inputs(self, ctx: HostContext) -> tuple[PurePosixPath, ...]:
        """The paths that change with the binaries' version or content, and so trigger a restart of their unit."""
        return (self.current, self._sums(ctx))

    def _directory(self, ctx: HostContext) -> PurePosixPath:
        return OPT / self.component / ctx.artifacts[self.names[0]].ref.version

    def _sums(self, ctx: HostContext) -> PurePosixPath:
        """The checksum file of the delivered binaries, in the format of `sha256sum --check`."""
        return self._directory(ctx) / "SHA256SUMS"


ETCD = Binaries("etcd", ("etcd", "etcdctl", "etcdutl"))
APISERVER = Binaries("kube-apiserver", ("kube-apiserver",))
CONTROLLER_MANAGER = Binaries("kube-controller-manager", ("kube-controller-manager",))
SCHEDULER = Binaries("kube-scheduler", ("kube-scheduler",))
KUBECTL = Binaries("kubectl", ("kubectl",))
CONTAINERD = Binaries("containerd", ("containerd", "containerd-shim-runc-v2", "ctr"))
RUNC = Binaries("runc", ("runc",))
CRICTL = Binaries("crictl", ("crictl",))
CNI_PLUGINS = Binaries(
    "cni-plugins", ("bridge", "loopback", "host-local", "portmap", "bandwidth", "firewall", "tuning")
)
KUBELET = Binaries("kubelet", ("kubelet",))
KUBE_PROXY = Binaries("kube-proxy", ("kube-proxy",))
FLANNEL = Binaries("flannel", ("flanneld",))
HELM = Binaries("helm", ("helm",))
CRANE = Binaries("crane", ("crane",))
VMAGENT = Binaries("vmagent", ("vmagent",))
KUBE_ROUTER = Binaries("kube-router", ("kube-router",))
NODE_EXPORTER = Binaries("node-exporter", ("node_exporter",))
AGE = Binaries("age", ("age",))
RCLONE = Binaries("rclone", ("rclone",))
RESTIC = Binaries("restic", ("restic",))
REGISTRY = Binaries("distribution", ("registry",))
SYNCTHING = Binaries("syncthing", ("syncthing",))

CONTROL_PLANE = (APISERVER, KUBECTL, CONTROLLER_MANAGER, SCHEDULER)


def backup_binaries(cluster: Cluster) -> tuple[Binaries, ...]:
    """The binaries that both backup scripts run."""
    backup = cluster.settings.backup
    if not backup.on:
        return ()
    return (AGE, RCLONE) if backup.targets else (AGE,)


def optional_binaries(cluster: Cluster) -> tuple[str, ...]:
    """The names of the binaries that the cluster's backups and its registry need."""
    wanted = (
        *backup_binaries(cluster),
        *([RESTIC] if cluster.settings.backup.volumes else ()),
        *((REGISTRY, SYNCTHING) if cluster.settings.registry.on else ()),
    )
    return tuple(name for binaries in wanted for name in binaries.names)


def control_plane_binaries(ctx: HostContext) -> list[Step]:
    """Deliver the control-plane binaries, except etcd's, in start order."""
    return [step for binaries in CONTROL_PLANE for step in binaries.deliver(ctx)]


def node_binaries(ctx: HostContext) -> list[Step]:
    """Deliver the node binaries."""
    for_policies = [KUBE_ROUTER] if has_kube_router(ctx.cluster.settings.addons) else []
    return [step for binaries in (*of_nodes(ctx.cluster), *for_policies) for step in binaries.deliver(ctx)]


def of_nodes(cluster: Cluster) -> list[Binaries]:
    """The binaries that every node runs, in start order."""
    wanted = [CONTAINERD, RUNC, CRICTL, CNI_PLUGINS, KUBELET]
    if cluster.settings.has_kube_proxy:
        wanted.append(KUBE_PROXY)
    if cluster.settings.network.has_flannel:
        wanted.append(FLANNEL)
    return wanted
