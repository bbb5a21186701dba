"""`registry clean`: garbage-collect layers that no image references.

Docker's garbage collector deletes whatever was unreferenced when it started, so pushes are blocked on all hosts while
it runs. Its deletions on one host are replicated to the others.
"""

import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from kbootstrap.components.binaries import REGISTRY
from kbootstrap.components.host.system import REGISTRY_STORAGE
from kbootstrap.components.registry import registry, replication
from kbootstrap.errors import CheckFailed
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.runner.proposal import Needs, Proposal, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.maintenance import maintenance_error
from kbootstrap.records.request import Kind, Request
from kbootstrap.shell import joined, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all
from kbootstrap.waiting import poll_until_empty

COLLECT_SECONDS = 3600.0
"""Enough for a terabyte of images on a slow disk."""
SYNC_SECONDS = 600.0
"""Timeout for the last pushes to reach all hosts."""
SCAN_DELAY_SECONDS = 3.0
"""Syncthing scans changes after a delay of one second."""

_NO_SPACE = "insufficient space"
"""Part of Syncthing's error. It retries at growing intervals, of up to an hour, but at once after a restart."""
_BLOCK_PUSHES = sh(
    t"trap 'rm -f {registry.READ_ONLY_MARKER}' EXIT; touch {registry.READ_ONLY_MARKER} && echo closed && cat"
)
"""Blocks pushes. Exits if this machine or the connection is lost, which allows pushes again."""


LISTING = sh(t"""\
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
""")
"""Lists tags, images and indexes, following the storage layout of Docker's registry (registry/storage/paths.go)."""


@dataclass(slots=True)
class CleaningSummary:
    """What `registry clean` deletes."""

    images: list[str]
    """The untagged images that a dry run has found. A real run lists them once pushes are blocked."""
    freed: int = 0
    """The bytes freed on each host."""


@dataclass(frozen=True, slots=True)
class Clean:
    """Deletes unreferenced layers, and the untagged images from before `untagged` if that is set."""

    untagged: datetime | None = None

    @property
    def request(self) -> Request:
        return Request(Kind.REGISTRY, "registry clean")

    def needs(self, cluster: Cluster) -> Needs:
        return Needs(("control-plane",))

    def propose(self, run: Run) -> Proposal[CleaningSummary]:
        if drained := [entry for name, entry in run.maintenance.items() if run.cluster.host(name).is_control_plane]:
            raise maintenance_error(drained)
        first = next(iter(run.targets.values()))
        untagged = _list_untagged(first, self.untagged) if run.dry_run and self.untagged else ()
        summary = CleaningSummary([f"{repository}@{digest}" for repository, digest in untagged])
        title = "delete the layers that no image references"
        return Proposal(
            run, [action("clean", title, partial(self._clean, first, summary), host=first.name)], summary=summary
        )

    def _clean(self, first: Connection, summary: CleaningSummary, run: Run) -> None:
        connections = run.targets
        with ExitStack() as stack:
            for connection in connections.values():
                stack.enter_context(connection.hold(_BLOCK_PUSHES))
            _require_in_sync(connections)
            before = _size(first)
            if self.untagged is not None:
                _delete_untagged(first, self.untagged)
            command = sh(
                t"runuser -u {replication.USER} -- {REGISTRY.path()} garbage-collect {registry.CONFIG} >/dev/null"
            )
            first.run(command, timeout=COLLECT_SECONDS).require()
            _require_in_sync(connections)
            summary.freed = before - _size(first)


def _require_in_sync(connections: Mapping[str, Connection]) -> None:
    """Wait until all hosts of the registry have the same images. Raises CheckFailed on timeout or for a full disk."""
    message = "cannot clean the registry: its hosts do not all have the same images"

    def lagging() -> list[str]:
        results = on_all(connections, lambda _name, host: host.run(sh(t"{replication.PROGRAM} in-step")))
        lines = [f"{name}: {result.text or 'not in sync'}" for name, result in results.items() if not result.ok]
        if full := [line for line in lines if _NO_SPACE in line]:
            hint = f"on these hosts, free disk space, then: systemctl restart {replication.UNIT}"
            raise CheckFailed(message, output="\n".join(full), hint=hint)
        return lines

    time.sleep(SCAN_DELAY_SECONDS)
    if remaining := poll_until_empty(lagging, SYNC_SECONDS, 1):
        hint = f"on each control-plane host: journalctl -u {replication.UNIT}"
        raise CheckFailed(message, output="\n".join(remaining), hint=hint)


def _size(connection: Connection) -> int:
    return int(connection.run(sh(t"du -H --summarize --bytes {REGISTRY_STORAGE} | cut -f 1")).require().text)


def _list_untagged(connection: Connection, before: datetime) -> list[tuple[str, str]]:
    listing = connection.run_script(LISTING, timeout=COLLECT_SECONDS).require().text
    return list(untagged_images(parse_listing(listing), before.timestamp()))


def _delete_untagged(connection: Connection, before: datetime) -> None:
    """Delete the manifests of old untagged images through the registry API."""
    lines = [
        sh(
            t"{CURL} --show-error --fail --max-time 30 --request DELETE --unix-socket {registry.SOCKET}"
            t" {f'http://registry/v2/{repository}/manifests/{digest}'}"
        )
        for repository, digest in _list_untagged(connection, before)
    ]
    connection.run_script(joined([sh(t"set -e"), *lines]), timeout=COLLECT_SECONDS).require()


@dataclass(slots=True)
class Manifests:
    """Tagged digests and image push times, by repository; and the members of each index, by digest."""

    tagged: dict[str, set[str]] = field(default_factory=dict)
    images: dict[str, dict[str, float]] = field(default_factory=dict)
    listed: dict[str, set[str]] = field(default_factory=dict)


def parse_listing(listing: str) -> Manifests:
    """Parse the tags, images and indexes that the LISTING script found in the registry's storage."""
    manifests = Manifests()
    for line in listing.splitlines():
        kind, *words = line.split()
        if kind == "index":
            manifests.listed[f"sha256:{words[0]}"] = set(words[1:])
            continue
        repository, _, rest = words[0].removeprefix("repositories/").partition("/_manifests/")
        if kind == "tag":
            manifests.tagged.setdefault(repository, set()).add(words[1])
        else:
            manifests.images.setdefault(repository, {})[f"sha256:{rest.split('/')[-2]}"] = float(words[1])
    return manifests


def untagged_images(manifests: Manifests, before: float) -> Iterator[tuple[str, str]]:
    """Yield repository and digest of the images older than `before` that no tag or tagged index references."""
    for repository, images in manifests.images.items():
        kept, new = set(), manifests.tagged.get(repository, set())
        while new:
            kept |= new
            new = {child for digest in new for child in manifests.listed.get(digest, ())} - kept
        yield from ((repository, digest) for digest, pushed in images.items() if digest not in kept and pushed < before)
