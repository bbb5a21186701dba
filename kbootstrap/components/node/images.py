"""The cluster's system images on every node: pulled there, or imported from the control machine."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

from kbootstrap.artifacts.artifact import Artifact
from kbootstrap.components.binaries import CONTAINERD, CRICTL
from kbootstrap.components.context import HostContext
from kbootstrap.facts.fact import CommandFact, Fact, Facts
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.sections.addons import images as of_addons
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.steps.step import Change, Paths, Step, fingerprint
from kbootstrap.transport.timeouts import scaled

CTR = sh(t"{CONTAINERD.path('ctr')} --namespace k8s.io")
IMPORT = sh(t"{CTR} images import --local")
"""`--local` bypasses containerd's transfer service, which reads an archive slowly, in 32 KiB chunks."""
DIGEST_LABEL = "kbootstrap.io/sha256"
PULLED = "pulled"
"""The value of that label on an image that the node has pulled."""
PINNED_LABEL = "io.cri-containerd.pinned"
DIRECTORY = f"{STATE_DIR}/images"

LISTING_SECONDS = 10
"""Timeout for containerd to list its images, before scaling."""


def _list(ctr: object) -> Script:
    return sh(t"timeout {scaled(LISTING_SECONDS)} {ctr} --namespace k8s.io images list")


_UNKNOWN = "unknown"
_LIST_AGAIN = sh(
    t"listed=$({_list(CONTAINERD.path('ctr'))}) ||"
    t" {{ echo 'containerd does not list its images; see: journalctl -u containerd' >&2; exit 1; }}"
)
"""For changes that were planned without the list: they decide on the host, or fail."""


NODE_IMAGES = ("pause", "coredns")


class Imported(NamedTuple):
    """An image's DIGEST_LABEL, which is empty unless kbootstrap installed it, and whether the image is pinned."""

    digest: str
    pinned: bool

    @property
    def archive(self) -> str | None:
        """The digest of the archive that the image was imported from; None if it was pulled."""
        return None if self.digest in ("", PULLED) else self.digest


@dataclass(frozen=True, slots=True)
class ImportedImages(CommandFact[Mapping[str, Imported] | None]):
    """The images of containerd's Kubernetes namespace by reference.

    Empty if containerd is not installed; None if it is installed but does not list them.
    """

    ctr: str = str(CONTAINERD.path("ctr"))

    @property
    def command(self) -> Script:
        return sh(t"! command -v {self.ctr} >/dev/null || {_list(self.ctr)} || printf '\\n{_UNKNOWN}'")

    def value(self, output: bytes) -> Mapping[str, Imported] | None:
        lines = output.decode(errors="replace").splitlines()
        if _UNKNOWN in lines:
            return None
        return {row[0]: _imported(row[-1]) for row in map(str.split, lines[1:]) if row}


def _imported(labels: str) -> Imported:
    pairs = dict(pair.partition("=")[::2] for pair in labels.split(","))
    return Imported(pairs.get(DIGEST_LABEL, ""), pairs.get(PINNED_LABEL) == "pinned")


@dataclass(frozen=True, slots=True)
class ImportedImage:
    """A step that imports an image archive into containerd or, without an `artifact`, pulls the image.

    The image is pinned: under disk pressure the kubelet removes unused images, and this host may have no registry to
    pull it from again. Other versions of the image are unpinned.
    """

    artifact: Artifact | None
    reference: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (ImportedImages(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        digest, listed = self._digest, facts[ImportedImages()]
        now = (listed or {}).get(self.reference)
        if now == Imported(digest, pinned=True):
            return None
        if now and (now.archive or PULLED) == digest:
            pinned = fingerprint("pinned image", self.reference, digest)
            return Change(title=f"pin image {self.reference}", script=self._pin(), fingerprint=pinned)
        title, script = f"{'import' if self.artifact else 'pull'} image {self.reference}", self._load()
        if listed is None:
            title += " if it is missing (containerd did not list its images)"
            present = sh(t'echo "$listed" | grep -qF {f"{self.reference} "}')
            script = sh(t"{_LIST_AGAIN}\nif ! {present}; then\n{script}\nfi")
        return Change(
            title=title,
            script=script,
            fingerprint=fingerprint("image", self.reference, digest),
            diff=self.artifact.description if self.artifact else "the nodes reach its registry or a mirror",
            artifact_digests=(digest,) if self.artifact else (),
        )

    @property
    def _digest(self) -> str:
        return self.artifact.sha256 if self.artifact else PULLED

    def _load(self) -> Script:
        if self.artifact is None:
            return sh(t"""\
for pause in 2 10 ''; do
  if {CRICTL.path()} pull {self.reference} >/dev/null; then break; fi
  [ -n "$pause" ] ||
    {{ echo 'to send it from your machine, set artifacts: {{images: control-machine}}' >&2; exit 1; }}
  sleep "$pause"
done
{self._pin()}""")
        archive = f"{DIRECTORY}/{self._digest}.tar"
        load = sh(t"mkdir -p {DIRECTORY}\nfetch {self._digest} {archive}\n{IMPORT} {archive} >/dev/null")
        return sh(t"{load}\n{self._pin()}\nrm -f {archive}")

    def _pin(self) -> Script:
        reference, digest = self.reference, self._digest
        versions = f'name~="^{self.reference.rpartition(":")[0]}:"'
        return joined(
            (
                sh(t"{CTR} images label {reference} {DIGEST_LABEL}={digest} {PINNED_LABEL}=pinned >/dev/null"),
                sh(t"for other in $({CTR} images list --quiet {versions}); do"),
                sh(t'  [ "$other" = {reference} ] || {CTR} images label "$other" {PINNED_LABEL}= >/dev/null'),
                sh(t"done"),
            )
        )


@dataclass(frozen=True, slots=True)
class UnpinUnusedImages:
    """Unpins the images of removed add-ons, so that the kubelet may delete them when it needs disk space."""

    wanted: frozenset[str]
    """References without a tag: ImportedImage handles other versions."""

    def needs(self) -> Sequence[Fact[Any]]:
        return (ImportedImages(),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        listed = facts[ImportedImages()]
        if listed is None:
            return self._decide_on_host()
        others = sorted(
            reference
            for reference, image in listed.items()
            if image.digest and image.pinned and reference.rpartition(":")[0] not in self.wanted
        )
        if not others:
            return None
        return Change(
            title=f"unpin {', '.join(others)}",
            script=joined(sh(t"{CTR} images label {image} {PINNED_LABEL}= >/dev/null") for image in others),
            fingerprint=fingerprint("no other images", *others),
        )

    def _decide_on_host(self) -> Change:
        wanted = sorted(self.wanted)
        script = sh(t"""\
{_LIST_AGAIN}
for other in $(echo "$listed" | grep -F {DIGEST_LABEL}= | grep -F {PINNED_LABEL}=pinned | cut -d' ' -f1); do
  case ${{other%:*}} in {joined(map(quote, wanted), "|")}) continue ;; esac
  {CTR} images label "$other" {PINNED_LABEL}= >/dev/null
done""")
        title = "unpin unused images, if any (containerd did not list its images)"
        return Change(title=title, script=script, fingerprint=fingerprint("only images", *wanted))


def images(ctx: HostContext) -> list[Step]:
    """Put the system and add-on images on the node, so that their pods can move there without a registry.

    The kubelet pulls those that are neither in `ctx.artifacts` nor in `ctx.pulls`. Healthy when `crictl images` on the
    host lists them.
    """
    names = (*NODE_IMAGES, *of_addons(ctx.cluster.settings.addons))
    artifacts = {ctx.release.image_reference(name): ctx.artifacts.get(name) for name in names}
    by_reference = {artifact.reference: artifact for artifact in ctx.artifacts.values()}
    artifacts |= {reference: by_reference.get(reference) for reference in ctx.chart_images or ()}
    unpin = UnpinUnusedImages(frozenset(reference.rpartition(":")[0] for reference in artifacts))
    return [
        *(
            ImportedImage(artifact, reference)
            for reference, artifact in artifacts.items()
            if artifact or reference in ctx.pulls
        ),
        *([] if ctx.chart_images is None else [unpin]),
    ]
