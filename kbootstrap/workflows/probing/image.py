"""The test image for live checks and probes, imported on nodes that do not pull it from a registry."""

import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.engine.delivery import serve_artifacts
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.transport.connection import Connection
from kbootstrap.workflows.hosts.parallel import on_all
from kbootstrap.workflows.planning.artifacts import TEST_IMAGE, architecture_of, fetch_artifacts, release_of

IMPORT_SECONDS = 300.0

Fetch = Callable[[Connection, Sequence[str]], str]
"""Returns the definition of the shell function `fetch DIGEST FILE` for a host."""

_SCRIPT = """\
set -eu
if {ctr} images list --quiet name=={reference} | grep -q .; then exit 0; fi
dir=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$dir"' EXIT
fetch {sha256} "$dir/image.tar"
# containerd 1.6, which another tool may have installed, has no --local.
{ctr} images import --local "$dir/image.tar" >/dev/null || {ctr} images import "$dir/image.tar" >/dev/null
{ctr} images list --quiet name=={reference} | grep -q .
"""


@dataclass(frozen=True, slots=True)
class Image:
    """The image that live checks and probes run. `artifacts` is keyed by node; other nodes pull it themselves."""

    reference: str
    artifacts: Mapping[str, Artifact] = field(default_factory=dict)
    fetch: Fetch | None = None

    def import_on(self, connection: Connection) -> None:
        """Import the image on a node that does not have it. Raises CommandFailed."""
        artifact = self.artifacts.get(connection.name)
        if artifact is None or self.fetch is None:
            return
        script = _SCRIPT.format(
            ctr="ctr --namespace k8s.io", reference=shlex.quote(self.reference), sha256=artifact.sha256
        )
        fetch = self.fetch(connection, (artifact.sha256,))
        connection.run_script(f"{fetch}\n{script}", timeout=IMPORT_SECONDS * connection.scale).require(
            f"the test image {self.reference} could not be imported into containerd",
            hint="on the host: journalctl -u containerd",
        )


@contextmanager
def serve_image(cluster: Cluster, connections: Mapping[str, Connection], emit: Sink) -> Iterator[Image]:
    """Fetch the test image for each connected node, and serve it for the duration of the context.

    Raises ArtifactError.
    """
    settings = cluster.settings.artifacts
    release = release_of(cluster)
    reference = release.image_reference(TEST_IMAGE)
    nodes = {node.name: connections[node.name] for node in cluster.nodes if node.name in connections}
    architectures = {} if settings.images == "registry" else on_all(nodes, _architecture)
    found = {
        arch: artifact
        for arch in sorted(filter(None, set(architectures.values())))
        for artifact in fetch_artifacts(cluster, release.images(TEST_IMAGE), arch, emit).values()
    }
    artifacts = {name: found[arch] for name, arch in architectures.items() if arch and arch in found}
    if not artifacts:
        yield Image(reference)
        return
    addresses = {host.name: host.ssh_address or str(host.address) for host in cluster.hosts if not host.ssh.jump}
    with serve_artifacts(list(found.values()), addresses, settings.delivery, settings.servers) as fetch:
        yield Image(reference, artifacts, fetch)


def _architecture(name: str, connection: Connection) -> str | None:
    """A node's architecture; None if the node has failed, which must not keep the image from the others."""
    try:
        return architecture_of(name, connection.run("uname -m").require().text.strip())
    except KbootstrapError:
        return None
