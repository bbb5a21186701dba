"""The source `build`: binaries and images from Go modules with the local Go toolchain, or from Debian packages."""

import hashlib
import json
import os
import re
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from kbootstrap.artifacts.artifact import MACHINES, local_platform
from kbootstrap.artifacts.deb.apt import Apt, Deb
from kbootstrap.artifacts.deb.sources import read_os_release
from kbootstrap.artifacts.go.module import (
    GoCommand,
    GoModule,
    copy_patched,
    fetch_module,
    go_environment,
    wrapper_go_mod,
)
from kbootstrap.artifacts.go.toolchain import find_go
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.process import run_tool
from kbootstrap.artifacts.recipes import CBuild, DebianFile, GoBuild
from kbootstrap.artifacts.source import ArtifactJob, ProvidedFiles, SourceSettings
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Progress, Sink

_RECIPE_FORMAT = 1
"""Increment when this module builds different output from the same catalog entry."""
_KEY_LENGTH = 16
"""In hex digits: enough to distinguish recipes, short enough to read."""
_MAJOR_SUFFIX = re.compile(r"v\d+")
_PROGRESS_INTERVAL = 0.2
"""Seconds between two progress events of a build."""
_NO_DEBUG_INFO = "-gcflags=all=-dwarf=false"
"""The linker discards DWARF, so the compiler need not generate it."""
_STALE_ONLY = "-f={{if .Stale}}{{.ImportPath}}{{end}}"


@dataclass(frozen=True, slots=True)
class BuildSource:
    """The artifact source that builds from source code. It uses the user's Go caches, so rebuilds are fast."""

    settings: SourceSettings

    def key(self, job: ArtifactJob, name: str) -> str | None:
        """The cache key, with a digest of the build's inputs from the catalog; the Go version is not included."""
        recipe, image = job.project.go or job.project.c or job.project.debian, job.project.image
        if recipe is None:
            return None
        inputs = [  # omit None values, so that adding an optional field does not force a rebuild
            _RECIPE_FORMAT,
            job.version,
            job.arch if job.os == "linux" else f"{job.os}/{job.arch}",
            None if isinstance(recipe, DebianFile) else recipe.module_version(job.version),
            recipe.model_dump(exclude={"commands", "source_versions", "libraries"}, exclude_none=True),
            recipe.commands[name] if isinstance(recipe, GoBuild) else None,
            image.model_dump(exclude_none=True) if image else None,
        ]
        digest = hashlib.sha256(json.dumps(inputs, sort_keys=True).encode()).hexdigest()
        return f"build {name} {job.version} {digest[:_KEY_LENGTH]}"

    def provide(self, job: ArtifactJob, work: Path, emit: Sink) -> ProvidedFiles:
        """Build all of the job's files in one compiler run."""
        if job.project.go is not None:
            built = _build_go(job.project.go, job, work, self.settings, emit)
        elif job.project.c is not None:
            built = _build_c(job.project.c, job, work, self.settings)
        elif job.project.debian is not None:
            built = _extract_from_package(job.project.debian, job, work, self.settings)
        else:
            raise ArtifactError(f"{job.subject} cannot be built from source", hint="use the artifact source `release`")
        image = job.project.image
        if image is None:
            return built
        packed = {name: work / f"{name}.tar" for name in built.files}
        for name, target in packed.items():
            write_image(target, built.files[name], image.reference(job.version), image, name=name, arch=job.arch)
        return ProvidedFiles(packed, built.made_from)


def _build_go(recipe: GoBuild, job: ArtifactJob, work: Path, settings: SourceSettings, emit: Sink) -> ProvidedFiles:
    module = _module(recipe, job, work, settings)
    toolchain = find_go(module.go)
    directory = work / "module"  # the build's main module
    if recipe.without or recipe.missing:
        copy_patched(module, directory, recipe.without, recipe.missing or {})
    else:
        directory.mkdir()
        (directory / "go.mod").write_text(wrapper_go_mod(module, recipe.also))
    go = GoCommand(
        toolchain.path,
        directory,
        _environment(recipe, job, work, settings) | settings.environment,
        settings.build_deadline,
        subject=job.subject,
        hint=_c_hint(job) if recipe.static_c else None,
    )
    packages = {name: recipe.commands[name] for name in job.names}
    flags = ["-buildvcs=false", "-trimpath", _NO_DEBUG_INFO, f"-tags={','.join(recipe.tags)}"]
    downloading = Progress(job.subject, 0, None, "steps", activity="downloading modules")
    uncached = go.run("list", "-deps", _STALE_ONLY, *flags, *packages.values(), on_line=lambda _line: emit(downloading))
    output = work / "out"
    output.mkdir()
    total = len(uncached.split())
    linker = f"-ldflags={_linker_flags(recipe, job.version)}"
    on_line = _progress_counter(job.subject, total, emit)
    go.run("build", "-v", *flags, linker, "-o", f"{output}/", *packages.values(), on_line=on_line)
    emit(Progress(job.subject, total, total, "steps"))
    files = {name: output / _file_name(package) for name, package in packages.items()}
    return ProvidedFiles(files, f"built from {module.path} {module.version} with {toolchain}")


def _module(recipe: GoBuild | CBuild, job: ArtifactJob, work: Path, settings: SourceSettings) -> GoModule:
    version = recipe.module_version(job.version)
    return fetch_module(recipe.module, version, work, settings.build_deadline, settings.environment)


def _environment(recipe: GoBuild, job: ArtifactJob, work: Path, settings: SourceSettings) -> dict[str, str]:
    cgo = "1" if recipe.static_c else "0"
    environment = _gc_defaults() | go_environment(CGO_ENABLED=cgo, GOOS=job.os, GOARCH=job.arch, GOTMPDIR=str(work))
    if not recipe.static_c or local_platform() == (job.os, job.arch):
        return environment
    environment["CC"] = _c_compiler(job)
    if recipe.libraries:
        root = work / "libraries"
        _unpack_packages(recipe.libraries, root, job, settings)
        environment |= {
            "PKG_CONFIG_SYSROOT_DIR": str(root),
            "PKG_CONFIG_LIBDIR": f"{root}/usr/lib/{MACHINES[job.arch]}-linux-gnu/pkgconfig",
            "PKG_CONFIG_PATH": "",
            "PKG_CONFIG_ALLOW_SYSTEM_CFLAGS": "1",
            "PKG_CONFIG_ALLOW_SYSTEM_LIBS": "1",
        }
    return environment


def _gc_defaults() -> dict[str, str]:
    """Variables that let a compiler trade up to a quarter of this machine's memory for less garbage collection."""
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    return {"GOGC": "400", "GOMEMLIMIT": str(memory // 4)}


def _c_compiler(job: ArtifactJob) -> str:
    """The name of GCC for the job's architecture. Raises ArtifactError unless this machine runs Linux."""
    system, arch = local_platform()
    if system != "linux":
        raise ArtifactError(
            f"{job.subject} contains C code and can only be built on Linux",
            hint="use the artifact source `release`, or a bundle that was created on Linux",
        )
    return "gcc" if arch == job.arch else f"{MACHINES[job.arch]}-linux-gnu-gcc"


def _c_hint(job: ArtifactJob) -> str:
    cross = f"gcc-{MACHINES[job.arch].replace('_', '-')}-linux-gnu libc6-dev-{job.arch}-cross"
    packages = "gcc libc6-dev libseccomp-dev" if local_platform()[1] == job.arch else cross
    return f"the build needs a C compiler and libraries: `apt-get install {packages} pkg-config`"


def _linker_flags(recipe: GoBuild, version: str) -> str:
    major, minor, *_ = version.split(".")
    stamps = [
        f"-X {variable}={value.format(version=version, major=major, minor=minor)}"
        for variable, value in recipe.stamp.items()
    ]
    static = ["-linkmode external", "-extldflags -static"] if recipe.static_c else []
    return " ".join(["-s", "-w", *stamps, *static])


def _file_name(package: str) -> str:
    """The file `go build` writes for a command: the last part of its path that is not a major version."""
    *_, before, last = package.split("/")
    return before if _MAJOR_SUFFIX.fullmatch(last) else last


def _build_c(recipe: CBuild, job: ArtifactJob, work: Path, settings: SourceSettings) -> ProvidedFiles:
    module = _module(recipe, job, work, settings)
    (name,) = job.names
    target = work / name
    defines = [f"-D{key}={value.format(version=job.version)}" for key, value in recipe.define.items()]
    compiler = _c_compiler(job)
    run_tool(
        [compiler, "-Os", "-static", "-s", *defines, "-o", target, module.directory / recipe.source],
        work,
        go_environment(),
        settings.build_deadline,
        subject=job.subject,
        hint=_c_hint(job),
    )
    return ProvidedFiles({name: target}, f"built from {module.path} {module.version} with {compiler}")


def _progress_counter(subject: str, total: int, emit: Sink) -> Callable[[str], None]:
    """Return a callback that emits progress for each package that `go build -v` prints; cached ones are not printed."""
    done, next_report = 0, 0.0

    def count(line: str) -> None:
        nonlocal done, next_report
        if line.startswith(("go: ", "#")):
            return
        done = min(done + 1, total - 1)  # a package is printed when it starts, and the last one must be linked too
        if (now := time.monotonic()) >= next_report:
            next_report = now + _PROGRESS_INTERVAL
            emit(Progress(subject, done, total, "steps", activity="building"))

    return count


def _extract_from_package(recipe: DebianFile, job: ArtifactJob, work: Path, settings: SourceSettings) -> ProvidedFiles:
    """Extract the recipe's binary from its Debian package."""
    unpacked = work / "unpacked"
    release, (deb,) = _unpack_packages([recipe.package], unpacked, job, settings)
    (name,) = job.names
    (path,) = unpacked.glob(f"**/{recipe.file}")  # below /usr in some releases
    return ProvidedFiles({name: path}, f"{deb.name} {deb.version} of {release}")


def _unpack_packages(
    names: Sequence[str], target: Path, job: ArtifactJob, settings: SourceSettings
) -> tuple[str, list[Deb]]:
    """Unpack packages for the job's architecture, without dependencies. Return this machine's release, and them."""
    release, work = read_os_release().get("VERSION_CODENAME", ""), target.parent
    apt = Apt(work / "apt", release, job.arch, work / "status", settings.environment)
    debs = [deb for deb in apt.resolve(names, {}) if deb.name in names]
    apt.download(debs, work)
    for deb in debs:
        run_tool(["dpkg-deb", "--extract", deb.file_name, target], work, os.environ, 60.0, subject=job.subject)
    return release, debs
