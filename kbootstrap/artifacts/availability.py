"""Checks that downloads, digest files and images are published, and looks for newer patch releases."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Literal
from urllib.parse import unquote, urlsplit

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.catalogue import load_digests
from kbootstrap.artifacts.http.digests import find_digest, is_web_page
from kbootstrap.artifacts.http.failures import RequestError
from kbootstrap.artifacts.http.registry import RegistryClient
from kbootstrap.artifacts.http.transfer import MAX_TEXT_BYTES
from kbootstrap.artifacts.obtain import jobs_for
from kbootstrap.artifacts.release import ReleaseSource, downloads
from kbootstrap.artifacts.source import ArtifactJob, SourceSettings
from kbootstrap.model.objects.images import ImageName
from kbootstrap.model.registry_servers import RegistryServer, registry_servers
from kbootstrap.model.versions import Version

_CONCURRENCY = 8
_FIRST_BYTES = 100
"""Enough to recognize a web page."""
SKIPPED_PATCHES = 2
"""Projects sometimes skip a patch number, so the search goes on past this many that are missing in a row."""
_MAX_PATCHES = 64
"""A server that has more newer patches than this probably has a response for any address."""

Kind = Literal["download", "digest", "image"]


class Status(StrEnum):
    """The result of checking whether an artifact is published, from best to worst."""

    OK = "ok"
    OUTDATED = "outdated"
    UNKNOWN = "unknown"
    MISSING = "missing"


@dataclass(frozen=True, slots=True)
class Lookup:
    """The result for one URL or image reference; `detail` explains any status but OK."""

    kind: Kind
    address: str
    status: Status
    detail: str = ""


@dataclass(frozen=True, slots=True)
class Availability:
    """What is published of one version of a project. `newer` is the latest patch of its minor release, if later."""

    name: str
    version: str
    lookups: tuple[Lookup, ...]
    newer: str | None

    @property
    def status(self) -> Status:
        """The worst status of the lookups; at least OUTDATED if a newer patch release exists."""
        return worst_of([*(lookup.status for lookup in self.lookups), Status.OUTDATED if self.newer else Status.OK])


def worst_of(statuses: Iterable[Status]) -> Status:
    """The worst of one or more statuses."""
    return max(statuses, key=list(Status).index)


def check_availability(wanted: Sequence[ArtifactRef], settings: SourceSettings) -> list[Availability]:
    """Check that the artifacts' files and images are published. Raises InvalidInput for an invalid mirror URL."""
    jobs = [job for job in jobs_for(wanted, settings.arch, settings.os) if job.download or job.project.image]
    with ThreadPoolExecutor(_CONCURRENCY) as pool:
        return list(pool.map(_Checker(ReleaseSource(settings)).check, jobs))


def project_lookup(job: ArtifactJob, settings: SourceSettings) -> Lookup:
    """Look up a project's image, or the first of its files."""
    return next(_Checker(ReleaseSource(settings)).lookups(job))


def image_lookup(name: ImageName, settings: SourceSettings) -> Lookup:
    """Look up an image at its registry's mirrors and then at the registry, as a pull does.

    It is missing if a server says so and none has it: behind a mirror, the registry itself is often out of reach.
    """
    lookups = []
    for server in registry_servers(name.registry, settings.registries):
        lookups.append(_look_up("image", str(name), partial(_require_manifest, name, server, settings)))
        if lookups[-1].status is Status.OK:
            return lookups[-1]
    return next((lookup for lookup in lookups if lookup.status is Status.MISSING), lookups[0])


def _require_manifest(name: ImageName, server: RegistryServer, settings: SourceSettings) -> None:
    RegistryClient(name, server, settings).require_manifest()


def newest_patch(
    known: Version, look_up: Callable[[Version], Lookup], *, skipped: int = SKIPPED_PATCHES, also_older: bool = False
) -> tuple[Version | None, Lookup | None]:
    """Return the newest patch release after `known`, if any, and the inconclusive lookup that ended the search, if any.

    It tries the addresses of the following patch numbers, until more than `skipped` in a row are missing: a Git tag
    does not show that anything was published. With `also_older`,
    it goes on with `known` and the earlier ones if there is no later one.
    """
    latest = None
    for patch in range(known.patch + 1, known.patch + _MAX_PATCHES):
        lookup = look_up(candidate := replace(known, patch=patch))
        if lookup.status is Status.UNKNOWN:
            return latest, lookup
        if lookup.status is Status.OK:
            latest = candidate
        elif patch - (latest or known).patch > skipped:
            break
    else:
        return None, replace(lookup, status=Status.UNKNOWN, detail="the server claims to have every version")
    for patch in range(known.patch, -1, -1)[:_MAX_PATCHES] if also_older and latest is None else ():
        lookup = look_up(candidate := replace(known, patch=patch))
        if lookup.status is not Status.MISSING:
            return (candidate, None) if lookup.status is Status.OK else (None, lookup)
    return latest, None


@dataclass(frozen=True, slots=True)
class _Checker:
    source: ReleaseSource

    def check(self, job: ArtifactJob) -> Availability:
        lookups = self.lookups(job)
        first = next(lookups)
        if first.status is Status.UNKNOWN:  # further requests would only wait for the same timeout
            return Availability(job.project_name, job.version, (first,), None)
        others = tuple(lookups)
        newer, inconclusive = newest_patch(
            Version.parse(job.version), lambda version: next(self.lookups(replace(job, version=str(version))))
        )
        found = (first, *others, *([inconclusive] if inconclusive else ()))
        return Availability(job.project_name, job.version, found, str(newer) if newer else None)

    def lookups(self, job: ArtifactJob) -> Iterator[Lookup]:
        if job.project.image is not None:
            yield image_lookup(ImageName.parse(job.project.image.reference(job.version)), self.source.settings)
        for file, digests in downloads(job).items():
            url = self.source.url(file)
            yield _look_up("download", url, partial(self._require_file, url))
            if digests:
                yield self._digest(file, digests)

    def _digest(self, file: str, addresses: Sequence[str]) -> Lookup:
        """Look up each URL that may publish the file's digest, and return the best result."""
        failed = []
        for url in map(self.source.url, addresses):
            lookup = _look_up("digest", url, partial(self._require_digest, url, file))
            if lookup.status is Status.OK:
                return lookup
            failed.append(lookup)
        return next((lookup for lookup in failed if lookup.status is Status.UNKNOWN), failed[0])

    def _require_file(self, url: str) -> None:
        _refuse_web_page(self._read(url, _FIRST_BYTES))

    def _require_digest(self, url: str, file: str) -> None:
        content, name = self._read(url, MAX_TEXT_BYTES), file.rpartition("/")[2]
        digest = find_digest(content.decode("utf-8-sig", errors="replace"), name)
        if digest is None:
            _refuse_web_page(content)
            raise RequestError(f"the digest file has no SHA-256 of {name}", missing=True)
        if digest != load_digests().get(file, digest):
            raise RequestError(f"the published SHA-256 of {name} is not the pinned one in kbootstrap", missing=True)

    def _read(self, url: str, size: int) -> bytes:
        root = urlsplit(self.source.url(""))
        if root.scheme == "file" and not Path(unquote(root.path)).is_dir():
            raise RequestError(f"the mirror's directory {unquote(root.path)} does not exist on this machine")
        with self.source.web.request(url, self._timeout) as response:
            return response.read(size)

    @property
    def _timeout(self) -> float:
        return self.source.settings.stall_timeout


def _look_up(kind: Kind, address: str, request: Callable[[], None]) -> Lookup:
    try:
        request()
    except RequestError as failure:
        return Lookup(kind, address, Status.MISSING if failure.missing else Status.UNKNOWN, str(failure))
    return Lookup(kind, address, Status.OK)


def _refuse_web_page(content: bytes) -> None:
    if is_web_page(content):
        raise RequestError("the response is a web page, perhaps that of a proxy or a captive portal")
