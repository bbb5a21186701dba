"""The source `release`: what the projects publish, at their own addresses or on a mirror of them."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from threading import Lock, Thread
from urllib.parse import urlsplit, urlunsplit

from kbootstrap.artifacts.archive import extract
from kbootstrap.artifacts.catalogue import load_digests
from kbootstrap.artifacts.digests import find_digest, is_web_page
from kbootstrap.artifacts.failures import Failure, Unavailable
from kbootstrap.artifacts.recipes import Download
from kbootstrap.artifacts.source import Job, Provided, SourceSettings
from kbootstrap.artifacts.transfer import Patience, fetch, fetch_text
from kbootstrap.artifacts.web import Web, host_of, login_for, login_in, read_address
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.events import Note, Progress, Sink

_MIRROR_FORM = "it is written http://HOST/PATH, https://HOST/PATH or file:///PATH"
_MACHINES = {"amd64": "x86_64"}
_PORTAL = "a portal or proxy may want a login first: open the address in a browser on this machine"


@dataclass(frozen=True)
class ReleaseSource:
    """Downloads, and checks against the pinned digest or the one that is published beside the file."""

    settings: SourceSettings
    _silences: dict[str, str | None] = field(default_factory=dict)
    _asking: Lock = field(default_factory=Lock)

    def key(self, job: Job, name: str) -> str | None:
        """The file's published address; a version is published once."""
        download = job.project.download
        if download is None:
            return None
        return f"release {_filled(download.file, job, name)}{f'#{name}' if download.member else ''}"

    def answers(self, job: Job, emit: Sink) -> bool:
        """Whether the place that the job's files would come from answers at once (asked once per place)."""
        return job.project.download is not None and self.why_unreachable(job, emit) is None

    def registry_answers(self, job: Job, emit: Sink) -> bool:
        """Whether the registry of the job's image answers at once."""
        return job.project.image is not None and self.why_unreachable(job, emit) is None

    def why_unreachable(self, job: Job, emit: Sink) -> str | None:
        """Why the job's registry or download server does not respond; None if it does. Each host is probed once."""
        image = job.project.image
        url = f"https://{image.repository.split('/', 1)[0]}/v2/" if image else self.url(next(iter(downloads(job))))
        host = urlsplit(url).netloc
        with self._asking:
            if host not in self._silences:
                self._silences[host] = silence = _silence(self.web, url, self.settings.probe_timeout)
                if silence is not None:
                    emit(Note(f"no downloads: {silence}"))
            return self._silences[host]

    def provide(self, job: Job, work: Path, emit: Sink) -> Provided:
        """Downloads the job's files; archives are unpacked here."""
        download = job.project.download
        if download is None:
            raise Unavailable(f"{job.subject} is not downloaded: hosts pull images from their registry")
        made_from = f"downloaded from {self._mirror[0] or download.file.split('/', 1)[0]}"
        if download.member is None:
            files = {name: self._file(download, job, name, work, emit) for name in job.names}
            return Provided(files, made_from)
        archive = self._file(download, job, job.names[0], work, emit)
        members = {name: _filled(download.member, job, name) for name in job.names}
        return Provided(extract(archive, members, work), made_from)

    def _file(self, download: Download, job: Job, name: str, work: Path, emit: Sink) -> Path:
        address = _filled(download.file, job, name)
        subject = job.subject if download.member else str(job.ref(name))
        expected = load_digests().get(address) or self._published_digest(job, address, work / f"{name}.digest")
        url, target = self.url(address), work / f"{name}.download"
        timeouts = Patience.of(self.settings)
        digest = fetch(url, target, self.web, timeouts, lambda done, size: emit(Progress(subject, done, size)))
        if digest != expected:
            _require_no_web_page(url, target)
            raise ArtifactError(
                f"{subject}: {url} has the digest {digest} instead of {expected}",
                hint="it was damaged or replaced on the way: check the mirror or proxy; it was not kept",
            )
        return target

    def _published_digest(self, job: Job, address: str, target: Path) -> str:
        """The digest of the file at `address`, from the first place that provides it."""
        errors: list[ArtifactError] = []
        for place in downloads(job)[address]:
            url = self.url(place)
            try:
                text = fetch_text(url, target, self.web, Patience.of(self.settings))
                if digest := find_digest(text, address.rpartition("/")[2]):
                    return digest
                _require_no_web_page(url, target)
                errors.append(ArtifactError(f"{job.subject}: {url} has no SHA-256 of {address}"))
            except Unavailable as error:
                errors.append(error)
        if not errors:
            raise Unavailable(
                f"{job.subject} publishes no digest to check {address} against", hint="use the source `build`"
            )
        first = errors[0]
        raise type(first)("; ".join(error.message for error in errors), hint=first.hint) from first

    def url(self, address: str) -> str:
        """The URL of a published address, on the mirror if there is one. It contains no credentials."""
        mirror, _ = self._mirror
        return f"{mirror}/{address}" if mirror else f"https://{address}"

    @cached_property
    def _mirror(self) -> tuple[str | None, Mapping[str, str]]:
        """The mirror's address, which may be shown, and its server's login."""
        if self.settings.mirror is None:
            return None, {}
        address = read_address(self.settings.mirror.rstrip("/"), ("http", "https", "file"))
        if address is None:
            raise InvalidInput("the mirror's address cannot be used", hint=_MIRROR_FORM)
        host, login = host_of(address), login_in(address) or login_for(address.hostname or "")
        return urlunsplit(address._replace(netloc=host)), {host: login} if login else {}

    @cached_property
    def web(self) -> Web:
        """The HTTP client, with the proxy and the mirror's credentials."""
        return Web(self.settings.proxy, self.settings.no_proxy, self._mirror[1])


def downloads(job: Job) -> dict[str, tuple[str, ...]]:
    """The addresses of a job's files, without the scheme, each with those of its digest. Empty for an image."""
    download = job.project.download
    if download is None:
        return {}
    files = {_filled(download.file, job, name): name for name in job.names}
    return {
        file: tuple(_filled(place, job, name, file=file) for place in download.digest) for file, name in files.items()
    }


def _require_no_web_page(url: str, file: Path) -> None:
    with file.open("rb") as content:
        if is_web_page(content.read(100)):
            raise Unavailable(f"{url} leads to a web page instead of the file", hint=_PORTAL)


def _silence(web: Web, url: str, timeout: float) -> str | None:
    """Why no server answers anything at `url` within `timeout` seconds, name look-up included; None if one does."""
    found: list[str | None] = []

    def ask() -> None:
        try:
            with web.asking(url, timeout, method="HEAD"):
                found.append(None)
        except Failure as failure:
            found.append(None if failure.answered else str(failure))

    thread = Thread(target=ask, daemon=True)
    thread.start()
    thread.join(timeout)
    return found[0] if found else f"{urlsplit(url).netloc} did not answer within {timeout:g} s"


def _filled(pattern: str, job: Job, name: str, **more: str) -> str:
    machine = _MACHINES.get(job.arch, job.arch)
    return pattern.format(version=job.version, arch=job.arch, machine=machine, name=name, **more)
