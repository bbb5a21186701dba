"""The cluster's system images, imported into containerd on hosts that do not pull them."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.components.binaries import CONTAINERD
from kbootstrap.components.site import Site
from kbootstrap.facts.fact import Fact, Facts, Single, scaled
from kbootstrap.model.sections.addons import images as of_addons
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

CTR = f"{CONTAINERD.program('ctr')} --namespace k8s.io"
IMPORT = f"{CTR} images import --local"
"""`--local` bypasses containerd's transfer service, which reads an archive slowly, in 32 KiB chunks."""
DIGEST_LABEL = "kbootstrap.io/sha256"
PINNED_LABEL = "io.cri-containerd.pinned"
FOLDER = "/var/lib/kbootstrap/images"

LISTING_SECONDS = 10
"""Timeout for containerd to list its images, before scaling."""

NODE_IMAGES = ("pause", "coredns")


class Imported(NamedTuple):
    """The digest of an image's source archive (empty for a pulled image), and whether the image is pinned."""

    digest: str
    pinned: bool


@dataclass(frozen=True, slots=True)
class ImportedImages(Single[Mapping[str, Imported]]):
    """The images of containerd's Kubernetes namespace by reference. Empty while containerd does not run."""

    @property
    def command(self) -> str:
        return f"timeout {scaled(LISTING_SECONDS)} {CTR} images list"

    def value(self, output: bytes) -> Mapping[str, Imported]:
        rows = [line.split() for line in output.decode(errors="replace").splitlines()[1:]]
        return {row[0]: _imported(row[-1]) for row in rows if row}


def _imported(labels: str) -> Imported:
    pairs = dict(pair.partition("=")[::2] for pair in labels.split(","))
    return Imported(pairs.get(DIGEST_LABEL, ""), pairs.get(PINNED_LABEL) == "pinned")


@dataclass(frozen=True, slots=True)
class ImportedImage:
    """An image archive in containerd.

    The image is pinned: under disk pressure the kubelet removes unused images, and this host may have no registry to
    pull it from again. Other versions of the image are unpinned.
    """

    artifact: Artifact
    reference: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (ImportedImages(),)

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        digest, now = self.artifact.sha256, seen[ImportedImages()].get(self.reference)
        if now == Imported(digest, pinned=True):
            return None
        if now == Imported(digest, pinned=False):
            pinned = fingerprint("pinned image", self.reference, digest)
            return Change(title=f"pin image {self.reference}", script=self._pin(), fingerprint=pinned)
        archive = f"{FOLDER}/{digest}.tar"
        return Change(
            title=f"import image {self.reference}",
            script="\n".join(
                (
                    f"mkdir -p {FOLDER}",
                    f"fetch {digest} {archive}",
                    f"{IMPORT} {archive} >/dev/null",
                    self._pin(),
                    f"rm -f {archive}",
                )
            ),
            fingerprint=fingerprint("image", self.reference, digest),
            diff=f"{self.artifact.size:,} bytes, sha256 {digest}",
            deliveries=(digest,),
        )

    def _pin(self) -> str:
        reference, digest = shlex.quote(self.reference), self.artifact.sha256
        versions = shlex.quote(f'name~="^{self.reference.rpartition(":")[0]}:"')
        return "\n".join(
            (
                f"{CTR} images label {reference} {DIGEST_LABEL}={digest} {PINNED_LABEL}=pinned >/dev/null",
                f"for other in $({CTR} images list --quiet {versions}); do",
                f'  [ "$other" = {reference} ] || {CTR} images label "$other" {PINNED_LABEL}= >/dev/null',
                "done",
            )
        )


@dataclass(frozen=True, slots=True)
class NoOtherImages:
    """Unpins the images of removed add-ons, so that the kubelet may delete them when it needs disk space."""

    wanted: frozenset[str]
    """References without a tag: ImportedImage handles other versions."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (ImportedImages(),)

    def diff(self, seen: Facts, touched: Paths) -> Change | None:
        others = sorted(
            reference
            for reference, image in seen[ImportedImages()].items()
            if image.digest and image.pinned and reference.rpartition(":")[0] not in self.wanted
        )
        if not others:
            return None
        return Change(
            title=f"unpin {', '.join(others)}",
            script="\n".join(f"{CTR} images label {shlex.quote(one)} {PINNED_LABEL}= >/dev/null" for one in others),
            fingerprint=fingerprint("no other images", *others),
        )


def images(site: Site) -> list[Step]:
    """Import the node images that the control machine has; hosts pull the others themselves.

    Healthy when `crictl images` on the host lists them.
    """
    names = (*NODE_IMAGES, *of_addons(site.cluster.settings.addons))
    references = {name: site.release.image_reference(name) for name in names}
    references |= {  # images of add-on charts, which are not in the catalog
        name: one.reference
        for name, one in site.artifacts.items()
        if one.reference and name not in site.release.entries
    }
    return [
        *(ImportedImage(site.artifacts[name], references[name]) for name in references if name in site.artifacts),
        NoOtherImages(frozenset(reference.rpartition(":")[0] for reference in references.values())),
    ]
