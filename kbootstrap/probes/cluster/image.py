"""The test image for live checks and probes, imported on nodes that do not pull it from a registry."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.components.node.images import ImportedImages
from kbootstrap.engine.delivery import serve_to_cluster
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Sink
from kbootstrap.facts.fact import Facts, read_facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.images import ImageName
from kbootstrap.planning.artifacts import TEST_IMAGE, architecture_of, release_of
from kbootstrap.planning.images import ImageChooser
from kbootstrap.planning.installed import InstalledArtifacts
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

IMPORT_SECONDS = 300.0
_LISTING = ImportedImages("ctr")
"""With the ctr in PATH, because another tool may have installed containerd."""

Fetch = Callable[[Connection, Sequence[str]], Script]
"""Returns the definition of the shell function `fetch DIGEST FILE` for a host."""


@dataclass(frozen=True, slots=True)
class Image:
    """The image that live checks and probes run. `artifacts` is keyed by node; the others have it, or pull it."""

    reference: str
    artifacts: Mapping[str, Artifact] = field(default_factory=dict)
    fetch: Fetch | None = None

    def import_on(self, connection: Connection) -> None:
        """Import the image on a node that does not have it. Raises CommandFailed."""
        artifact = self.artifacts.get(connection.name)
        if artifact is None or self.fetch is None:
            return
        ctr = ("ctr", "--namespace", "k8s.io")
        script = sh(t"""\
{self.fetch(connection, (artifact.sha256,))}
set -eu
if {ctr} images list --quiet name=={self.reference} | grep -q .; then exit 0; fi
dir=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$dir"' EXIT
fetch {artifact.sha256} "$dir/image.tar"
# containerd 1.6, which another tool may have installed, has no --local.
{ctr} images import --local "$dir/image.tar" >/dev/null || {ctr} images import "$dir/image.tar" >/dev/null
{ctr} images list --quiet name=={self.reference} | grep -q .
""")
        connection.run_script(script, timeout=IMPORT_SECONDS * connection.scale).require(
            f"the test image {self.reference} could not be imported into containerd",
            hint="on the host: journalctl -u containerd",
        )


@contextmanager
def serve_image(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> Iterator[Image]:
    """Fetch the test image for the nodes that need it from here, and serve it for the duration of the context.

    Raises ArtifactError.
    """
    settings = cluster.settings.artifacts
    release = release_of(cluster)
    reference = release.image_reference(TEST_IMAGE)
    nodes = {node.name: connections[node.name] for node in cluster.nodes if node.name in connections}
    probed = {} if settings.images == "registry" else on_all(nodes, _read)
    facts = {name: values for name, values in probed.items() if values is not None}
    architectures = {name: architecture_of(name, values[Identity()].arch) for name, values in facts.items()}
    installed, name = InstalledArtifacts(cluster, nodes, architectures, emit, facts=facts), ImageName.parse(reference)
    lacking = [node for node, values in facts.items() if reference not in (values[_LISTING] or {})]
    sources = ImageChooser(installed, {name: release.ref(TEST_IMAGE)}, _LISTING).choose(lacking)[name]
    artifacts = {node: archive for node, archive in sources.items() if archive}
    if not artifacts:
        yield Image(reference)
        return
    with serve_to_cluster(cluster, connections, [*artifacts.values()], emit) as fetch:
        yield Image(reference, artifacts, fetch)


def _read(_name: str, connection: Connection) -> Facts | None:
    """A node's identity and images; None if the node has failed, which must not keep the image from the others."""
    try:
        return read_facts(connection, (Identity(), _LISTING))
    except KbootstrapError:
        return None
