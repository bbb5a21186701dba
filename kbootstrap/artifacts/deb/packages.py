"""Operating-system packages for hosts that have no package sources of their own."""

import hashlib
import json
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.deb.apt import Apt, Deb
from kbootstrap.artifacts.deb.repositories import loaded_repositories
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note, Progress, Sink, ignore
from kbootstrap.formats import from_value, to_value

_LOCK_DEADLINE = 600.0
"""Seconds to wait for another process that resolves packages for the same release."""
_MAX_AGE = 7 * 24 * 3600.0
"""Seconds after which packages are resolved again, to pick up security updates."""


@dataclass(frozen=True, slots=True)
class PackageSet:
    """The packages that a host lacks, including dependencies, in installation order."""

    debs: tuple[Artifact, ...]

    @property
    def size(self) -> int:
        """The total size in bytes."""
        return sum(deb.size for deb in self.debs)


def fetch_packages(
    names: Sequence[str],
    *,
    release: str,
    arch: str,
    installed: Mapping[str, str],
    cache: Cache,
    emit: Sink = ignore,
    status: str | None = None,
    environment: Mapping[str, str] | None = None,
    offline: bool = False,
) -> PackageSet:
    """Get the packages that a host of `release` (`bookworm`) and `arch` (`amd64`) needs to install `names`.

    `installed` maps the host's packages to their versions; the result includes upgrades for any that are too old.
    `status`, the content of the host's `/var/lib/dpkg/status`, also provides their dependencies. `environment` sets
    apt's HTTP proxy. Packages come from this machine's package sources, else from loaded bundles; `offline` reverses
    that order. A second call with the same arguments reads only the cache.
    Raises ArtifactError.
    """
    query = json.dumps([sorted(names), release, arch, sorted(installed.items()), status])
    result_file = cache.root / "packages" / f"{hashlib.sha256(query.encode()).hexdigest()}.json"
    cached = _cached_result(result_file, cache, release)
    if cached is not None and time.time() - result_file.stat().st_mtime < _MAX_AGE:
        return cached
    with private_apts(release, arch, cache, emit, environment or {}, offline=offline) as (candidates, work):
        failures: list[ArtifactError] = []
        for apt in candidates:  # use the first one that has all packages
            try:
                debs = apt.resolve(names, installed, status)
                resolved = collect_debs(apt, debs, cache, work)
                break
            except ArtifactError as error:
                if not apt.third_party:  # the next one fails too, unless a third party was the cause
                    failures.append(error)
        else:
            if cached is None:
                failures[0].hint = f"{failures[0].hint}; or load a bundle, or install on the hosts: {' '.join(names)}"
                raise failures[0]
            emit(Note(f"{failures[0]}; using the packages that were found before", level="warning"))
            return cached
        result_file.parent.mkdir(exist_ok=True)
        (work / "result").write_text(json.dumps(to_value(debs)))
        (work / "result").replace(result_file)
    emit(Note(f"packages for {release}: {len(resolved.debs)} files, {resolved.size / 1e6:.1f} MB"))
    return resolved


@contextmanager
def private_apts(
    release: str, arch: str, cache: Cache, emit: Sink, environment: Mapping[str, str], *, offline: bool
) -> Iterator[tuple[list[Apt], Path]]:
    """Yield the apts to try for hosts of a release, and an empty directory. One process at a time gets them.

    They use all of this machine's sources; only the distribution's, in case another one is broken or has conflicting
    packages; and the loaded bundles, which come first if `offline`.
    """
    subject = f"packages-{release}-{arch}"
    waiting = Progress(subject, 0, None, "steps", activity="waiting")
    with cache.work_directory(subject, _LOCK_DEADLINE, lambda: emit(waiting)) as work:
        home = cache.root / "apt" / f"{release}-{arch}"
        own = Apt(home, release, arch, work / "status", environment)
        candidates = [replace(own, third_party=True), own]
        if repositories := loaded_repositories(cache.root, release, arch):
            bundled = replace(own, home=home.with_name(f"{home.name}-loaded"), repositories=repositories)
            candidates = [bundled, *candidates] if offline else [*candidates, bundled]
        yield candidates, work
    emit(Progress(subject, 1, 1, "steps"))


def _cached_result(result_file: Path, cache: Cache, release: str) -> PackageSet | None:
    """Return the packages that an earlier `fetch_packages` resolved, or None unless all are still in the cache."""
    with suppress(FileNotFoundError, ValueError, TypeError):
        debs = [from_value(Deb, fields) for fields in json.loads(result_file.read_bytes())]
        artifacts = cache.find({_ref(deb): [_key(deb, release)] for deb in debs})
        if len(artifacts) == len(debs):
            return PackageSet(tuple(artifacts.values()))
    return None


def collect_debs(apt: Apt, debs: Sequence[Deb], cache: Cache, work: Path) -> PackageSet:
    """Get the packages' files from the cache, downloading the missing ones."""
    artifacts = cache.find({_ref(deb): [_key(deb, apt.suite)] for deb in debs})
    missing = [deb for deb in debs if _ref(deb) not in artifacts]
    if missing:
        apt.download(missing, work)
    for deb in missing:
        made_from = f"this machine's package sources, for {apt.suite}"
        artifacts[_ref(deb)] = cache.add(_key(deb, apt.suite), _ref(deb), work / deb.file_name, made_from=made_from)
    return PackageSet(tuple(artifacts[_ref(deb)] for deb in debs))


def _ref(deb: Deb) -> ArtifactRef:
    return ArtifactRef(deb.name, deb.version, ArtifactKind.PACKAGE)


def _key(deb: Deb, release: str) -> str:
    return f"deb {deb.name} {deb.version} {deb.arch} {release}"
