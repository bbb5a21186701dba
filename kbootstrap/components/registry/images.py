"""Images pushed from the control machine to the cluster's own registry, if nodes cannot pull them from elsewhere."""

import base64
import json
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from kbootstrap.artifacts.http.registry import MANIFEST_TYPES
from kbootstrap.artifacts.images.layout import PublishedImage
from kbootstrap.components.binaries import CRANE
from kbootstrap.components.context import HostContext
from kbootstrap.components.node.images import DIRECTORY as ARCHIVES
from kbootstrap.components.node.registries import own_servers
from kbootstrap.components.registry.registry import OWN_USER, SOCKET, own_password
from kbootstrap.facts.fact import CommandFact, Fact, Facts
from kbootstrap.kube.requests import CURL
from kbootstrap.pki import paths
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

DIRECTORY = "/run/kbootstrap/images"
"""Holds the registry credentials during a push."""
PUSH_SECONDS = 1800
"""Timeout for pushing one image, which may be several gigabytes."""


@dataclass(frozen=True, slots=True)
class RegistryDigest(CommandFact[str]):
    """The digest of an image in this host's registry; empty if the image is missing or the registry is down."""

    path: str
    version: str

    @property
    def command(self) -> Script:
        address = f"http://registry/v2/{self.path}/manifests/{self.version}"
        return sh(
            t"{CURL} --max-time 5 --head --header 'Accept: {MANIFEST_TYPES}' --unix-socket {SOCKET} {address}"
            t" | tr -d '\\r' | sed -n 's/^docker-content-digest: //Ip' || true"
        )

    def value(self, output: bytes) -> str:
        return output.decode(errors="replace").strip()


@dataclass(frozen=True, slots=True)
class PushedImage:
    """A step that pushes an image to the cluster's own registry, under the name of its source registry."""

    image: PublishedImage
    registry: str
    password: str = field(repr=False)

    def needs(self) -> Sequence[Fact[Any]]:
        return (self._current_digest(),)

    def _current_digest(self) -> RegistryDigest:
        return RegistryDigest(self.image.name.path, self.image.name.version)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        name, archive = self.image.name, self.image.archive
        if facts[self._current_digest()] == self.image.digest:
            return None
        login = base64.b64encode(f"{OWN_USER}:{self.password}".encode()).decode()
        config = json.dumps({"auths": {self.registry: {"auth": login}}})
        file = f"{ARCHIVES}/{archive.sha256}"
        target = f"{self.registry}/{name.path}:{name.tag or name.version.replace(':', '-')}"
        return Change(
            title=f"push image {name}",
            script=joined(
                (
                    sh(t"umask 077; rm -rf {DIRECTORY} {file}.*; mkdir -p {DIRECTORY} {file}.layout"),
                    sh(t"trap 'rm -rf {DIRECTORY} {file}.*' EXIT; trap 'exit 1' HUP INT TERM"),
                    sh(t"printf %s {config} >{DIRECTORY}/config.json"),
                    sh(t"fetch {archive.sha256} {file}.tar"),
                    sh(t"tar -xf {file}.tar -C {file}.layout"),
                    sh(
                        t"DOCKER_CONFIG={DIRECTORY} SSL_CERT_FILE={paths.CA_CERTIFICATE}"
                        t" {CRANE.path()} push {file}.layout {target} >/dev/null"
                    ),
                )
            ),
            fingerprint=fingerprint("pushed image", name, self.image.digest),
            diff=f"{archive.size:,} bytes, {self.image.digest}",
            artifact_digests=(archive.sha256,),
            extra_seconds=PUSH_SECONDS,
        )


def registry_images(ctx: HostContext) -> list[Step]:
    """Push the images of the inventory's manifests and charts from an offline bundle to the cluster's registry.

    Healthy when `crictl pull` on a node can pull them by their original names.
    """
    if not ctx.images:
        return []
    server = own_servers(ctx.cluster, ctx.host)[0].address.removeprefix("https://")
    password = own_password(ctx.pki)
    return [*CRANE.install(ctx), *(PushedImage(image, server, password) for image in ctx.images)]
