"""Find the tagged and untagged images in a registry's storage. Pure functions."""

from collections.abc import Iterator
from dataclasses import dataclass, field

from kbootstrap.components.host.system import REGISTRY_STORAGE

LISTING = f"""\
cd {REGISTRY_STORAGE}/docker/registry/v2 2>/dev/null || exit 0
find repositories -path '*/_manifests/tags/*/current/link' | while read -r link; do
  printf 'tag %s %s\\n' "$link" "$(cat "$link")"
done
find repositories -path '*/_manifests/revisions/sha256/*/link' -printf 'image %p %Ts\\n'
find repositories -path '*/_manifests/revisions/sha256/*/link' | sed 's|.*/\\([0-9a-f]*\\)/link|\\1|' | sort -u |
  while read -r digest; do
    data=blobs/sha256/$(printf %.2s "$digest")/$digest/data
    ! grep -qs '"manifests"' "$data" || echo "index $digest $(grep -o 'sha256:[0-9a-f]*' "$data" | tr '\\n' ' ')"
  done
"""
"""Lists tags, images and indexes, following the storage layout of Docker's registry (registry/storage/paths.go)."""


@dataclass(slots=True)
class Manifests:
    """Tagged digests and image push times, by repository; and the members of each index, by digest."""

    tagged: dict[str, set[str]] = field(default_factory=dict)
    images: dict[str, dict[str, float]] = field(default_factory=dict)
    listed: dict[str, set[str]] = field(default_factory=dict)


def parse_listing(listing: str) -> Manifests:
    """Parse the tags, images and indexes that the LISTING script found in the registry's storage."""
    found = Manifests()
    for line in listing.splitlines():
        kind, *words = line.split()
        if kind == "index":
            found.listed[f"sha256:{words[0]}"] = set(words[1:])
            continue
        repository, _, rest = words[0].removeprefix("repositories/").partition("/_manifests/")
        if kind == "tag":
            found.tagged.setdefault(repository, set()).add(words[1])
        else:
            found.images.setdefault(repository, {})[f"sha256:{rest.split('/')[-2]}"] = float(words[1])
    return found


def untagged_images(found: Manifests, before: float) -> Iterator[tuple[str, str]]:
    """Yield repository and digest of the images older than `before` that no tag or tagged index references."""
    for repository, images in found.images.items():
        kept, new = set(), found.tagged.get(repository, set())
        while new:
            kept |= new
            new = {child for digest in new for child in found.listed.get(digest, ())} - kept
        yield from ((repository, digest) for digest, pushed in images.items() if digest not in kept and pushed < before)
