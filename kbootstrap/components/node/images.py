"""The cluster's own images, imported into containerd where hosts do not pull them."""

import shlex
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.components.binaries import CONTAINERD
from kbootstrap.components.site import Site
from kbootstrap.facts.fact import Fact, Facts, Single, scaled
from kbootstrap.model.addons import images as of_addons
from kbootstrap.steps.step import Change, Paths, Step, fingerprint

CTR = f"{CONTAINERD.program('ctr')} --namespace k8s.io"
IMPORT = f"{CTR} images import --local"
"""Without containerd's transfer service, which takes an archive slowly, in pieces of 32 KiB."""
DIGEST_LABEL = "kbootstrap.io/sha256"
PINNED_LABEL = "io.cri-containerd.pinned"
FOLDER = "/var/lib/kbootstrap/images"

LISTING_SECONDS = 10
"""For containerd to say which images it has; scaled."""

NODE_IMAGES = ("pause", "coredns")


class Imported(NamedTuple):
    """The digest of the archive that an image came from, empty for one that was pulled; whether it is kept for ever."""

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

    It is pinned: when a disk fills up, the kubelet removes images that nothing uses just then, and this host may have
    no registry to get it back from. Other versions are no longer.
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
            return Change(title=f"keep image {self.reference}", script=self._pin(), fingerprint=pinned)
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
    """Images that were sent for an add-on that has gone: the kubelet may remove them when it needs their room."""

    wanted: frozenset[str]
    """References without a version: ImportedImage sees to other versions."""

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
            title=f"no longer keep {', '.join(others)}",
            script="\n".join(f"{CTR} images label {shlex.quote(one)} {PINNED_LABEL}= >/dev/null" for one in others),
            fingerprint=fingerprint("no other images", *others),
        )


def images(site: Site) -> list[Step]:
    """The images that this machine has for the nodes; hosts pull the others themselves.

    Healthy when `crictl images` on the host lists them.
    """
    names = (*NODE_IMAGES, *of_addons(site.cluster.settings.addons))
    references = {name: site.release.image_reference(name) for name in names}
    references |= {  # those of add-ons' charts, which the catalogue does not have
        name: one.reference
        for name, one in site.artifacts.items()
        if one.reference and name not in site.release.entries
    }
    return [
        *(ImportedImage(site.artifacts[name], references[name]) for name in references if name in site.artifacts),
        NoOtherImages(frozenset(reference.rpartition(":")[0] for reference in references.values())),
    ]
