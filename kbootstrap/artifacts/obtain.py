"""The single entry point for getting artifacts: from the cache, else from a source."""

import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import replace
from pathlib import Path
from threading import Event as Flag
from threading import Lock, Semaphore

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef, Origin, local_platform
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.http.failures import Unavailable, translate_os_errors
from kbootstrap.artifacts.images.pull import PullSource
from kbootstrap.artifacts.release import ReleaseSource, downloads
from kbootstrap.artifacts.source import ArtifactJob, Source, SourceSettings
from kbootstrap.artifacts.store.cache import Cache, bundled_key
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Event, Note, Progress, Sink, ignore

_JOBS_AT_ONCE = 8
"""Downloads mostly wait."""
_BUILDS_AT_ONCE = 2
"""A build uses every core to compile but only one to link, so two builds keep the CPUs busy."""
_MEGABYTE = 1_000_000
_INSTEAD = "; to build it instead: "


def get_artifacts(
    wanted: Sequence[ArtifactRef], settings: SourceSettings, cache: Cache, emit: Sink = ignore
) -> dict[ArtifactRef, Artifact]:
    """Get the wanted artifacts from the cache, or from the source in the settings. Raises ArtifactError."""
    run = _Run(settings, cache, emit)
    jobs = jobs_for(wanted, settings.arch, settings.os)
    with translate_os_errors("the cache", cache.root):
        artifacts = run.cached(jobs)
    missing = [remaining for job in jobs if (remaining := _uncached(job, artifacts)) is not None]
    if missing:
        artifacts |= run.fill(missing)
    return artifacts


def get_local_binaries(
    wanted: Sequence[ArtifactRef], settings: SourceSettings, cache: Cache, emit: Sink = ignore
) -> dict[ArtifactRef, Path]:
    """Get binaries that run on this machine, whatever the platform in the settings. Raises ArtifactError."""
    system, arch = local_platform()
    artifacts = get_artifacts(wanted, replace(settings, os=system, arch=arch), cache, emit)
    return {ref: artifact.path for ref, artifact in artifacts.items()}


def local_crane(settings: SourceSettings, cache: Cache, emit: Sink) -> Path:
    """The crane binary for this machine. Raises ArtifactError."""
    catalogue = load_catalogue()
    ref = catalogue.release(catalogue.newest()).ref("crane")
    return get_local_binaries([ref], settings, cache, emit)[ref]


def mirror_paths(wanted: Sequence[ArtifactRef], arch: str, os: str = "linux") -> list[str]:
    """The addresses, without the scheme, that a release mirror must serve for the wanted artifacts."""
    files = [file for job in jobs_for(wanted, arch, os) for file in downloads(job).items()]
    return list(dict.fromkeys(address for file, digests in files for address in (file, *digests)))


def jobs_for(wanted: Sequence[ArtifactRef], arch: str, os: str = "linux") -> list[ArtifactJob]:
    """Group the wanted artifacts by project and version."""
    catalogue = load_catalogue()
    groups: dict[tuple[str, str], dict[str, None]] = {}
    for ref in wanted:
        groups.setdefault((catalogue.project_of(ref), ref.version), {})[ref.name] = None
    return [
        ArtifactJob(project, catalogue.projects[project], version, tuple(names), arch, os)
        for (project, version), names in groups.items()
    ]


def _uncached(job: ArtifactJob, cached: Mapping[ArtifactRef, Artifact]) -> ArtifactJob | None:
    names = tuple(name for name in job.names if job.ref(name) not in cached)
    return replace(job, names=names) if names else None


def _is_image(job: ArtifactJob) -> bool:
    return job.project.kind is ArtifactKind.IMAGE


class _Stopped(Exception):
    """A download or build was canceled because a parallel one failed, or the user interrupted the run."""


class _Run:
    """The state that the parallel downloads and builds of one `get_artifacts` call share."""

    def __init__(self, settings: SourceSettings, cache: Cache, sink: Sink) -> None:
        self.settings, self.cache, self.sink = settings, cache, sink
        self.release = ReleaseSource(settings)
        self.build = BuildSource(settings)
        self.pull = PullSource(settings, lambda: local_crane(settings, cache, self.emit))
        self._stop = Flag()
        self._emit_lock = Lock()
        self._builds = Semaphore(_BUILDS_AT_ONCE)

    def cached(self, jobs: Sequence[ArtifactJob]) -> dict[ArtifactRef, Artifact]:
        """The jobs' artifacts that are already cached, from a source that the settings allow."""
        return self.cache.find({job.ref(name): self._keys(job, name) for job in jobs for name in job.names})

    def fill(self, jobs: Sequence[ArtifactJob]) -> dict[ArtifactRef, Artifact]:
        """Fetch or build the uncached artifacts; the first failure stops the other jobs."""
        if self.settings.origin is Origin.CACHE:
            names = ", ".join(str(job.ref(name)) for job in jobs for name in job.names)
            system, arch = self.settings.os, self.settings.arch
            command = f"kbootstrap artifacts fetch --arch {arch}{'' if system == 'linux' else f' --os {system}'}"
            refs = [job.ref(name) for job in jobs for name in job.names]
            command += "".join(f" {ref.name}={ref.version}" for ref in refs) if len(refs) <= 6 else " -i INVENTORY"
            raise ArtifactError(
                f"not in the cache: {names} (for {system}/{arch})",
                hint=f"run `{command}` first, or load a bundle that was created with `--arch {arch}`",
            )
        artifacts: dict[ArtifactRef, Artifact] = {}
        with ThreadPoolExecutor(_JOBS_AT_ONCE, thread_name_prefix="obtain") as pool:
            pending = [pool.submit(self._get, job) for job in jobs]
            try:
                for done in as_completed(pending):
                    artifacts |= done.result()
            except BaseException:
                self._stop.set()
                pool.shutdown(cancel_futures=True)
                raise
        return artifacts

    def _get(self, job: ArtifactJob) -> dict[ArtifactRef, Artifact]:
        name = f"{job.project_name}-{job.version}-{job.os}-{job.arch}"
        waiting = Progress(job.subject, 0, None, "steps", activity="waiting")
        with (
            translate_os_errors(job.subject, self.cache.root),
            self.cache.work_directory(name, self.settings.lock_deadline, lambda: self.emit(waiting)) as work,
        ):
            artifacts = self.cached([job])
            if remaining := _uncached(job, artifacts):
                artifacts |= self._provide(remaining, work)
        self.emit(Progress(job.subject, 1, 1, "steps"))
        return artifacts

    def _provide(self, job: ArtifactJob, work: Path) -> dict[ArtifactRef, Artifact]:
        if self.settings.origin is Origin.BUILD:
            return self._build(job, work)
        try:
            return self._add_to_cache(job, self.pull if _is_image(job) else self.release, work)
        except Unavailable as error:
            if not self.settings.may_build or (self.settings.origin is Origin.RELEASE and job.download):
                raise
            self.emit(Note(f"{error}; building {job.subject} instead", level="warning"))
            cause = error
        try:
            return self._build(job, work)
        except ArtifactError as error:
            # The user expected a download, so that failure comes first. A tool of the build may have failed alike.
            to_build = (error.hint or "").rpartition(_INSTEAD)[2]
            raise ArtifactError(
                f"{job.subject} cannot be downloaded: {cause.message}. Building it failed too: {error.message}",
                command=error.command,
                output=error.output,
                hint=_INSTEAD.join(filter(None, (cause.hint, to_build))),
            ) from error

    def _build(self, job: ArtifactJob, work: Path) -> dict[ArtifactRef, Artifact]:
        self.emit(Progress(job.subject, 0, None, "steps", activity="waiting"))
        with self._builds:
            return self._add_to_cache(job, self.build, work)

    def _add_to_cache(self, job: ArtifactJob, source: Source, work: Path) -> dict[ArtifactRef, Artifact]:
        self.emit(Progress(job.subject, 0, None, "steps"))
        started = time.monotonic()
        provided = source.provide(job, work, self.emit)
        added = {}
        for name, file in provided.files.items():
            ref, image, key = job.ref(name), job.project.image, source.key(job, name)
            assert key is not None  # noqa: S101 - a source that provides has a key
            reference = image.reference(job.version) if image else None
            added[ref] = self.cache.add(key, ref, file, reference=reference, made_from=provided.made_from)
        megabytes = sum(artifact.size for artifact in added.values()) / _MEGABYTE
        spent = time.monotonic() - started
        self.emit(Note(f"{job.subject}: {provided.made_from}, {megabytes:.0f} MB in {spent:.0f} s"))
        return added

    def _keys(self, job: ArtifactJob, name: str) -> list[str]:
        download: Source = self.pull if _is_image(job) else self.release
        allowed: tuple[Source, ...] = (download, self.build)
        if self.settings.origin is Origin.BUILD:
            allowed = (self.build,)
        elif self.settings.origin is Origin.RELEASE and job.download is not None:
            allowed = (download,)
        keys = [key for source in allowed if (key := source.key(job, name)) is not None]
        may_be_bundled = self.settings.origin is Origin.CACHE and job.os == "linux"
        return [*keys, bundled_key(name, job.version, job.arch)] if may_be_bundled else keys

    def emit(self, event: Event) -> None:
        """Emit an event, one thread at a time. Every job calls this often, so it is also the cancellation point."""
        if self._stop.is_set():
            raise _Stopped
        with self._emit_lock:
            self.sink(event)
