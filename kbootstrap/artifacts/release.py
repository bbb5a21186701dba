"""The source `release`: files that upstream projects publish, from their own servers or from a mirror."""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from urllib.parse import urlunsplit

from kbootstrap.artifacts.archive import extract
from kbootstrap.artifacts.catalogue import load_digests
from kbootstrap.artifacts.http.client import HttpClient, auth_from_netrc, auth_from_url, host_of, parse_url
from kbootstrap.artifacts.http.digests import find_digest, is_web_page
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.http.transfer import DownloadTimeouts, fetch, fetch_text
from kbootstrap.artifacts.recipes import Download
from kbootstrap.artifacts.source import ArtifactJob, ProvidedFiles, SourceSettings
from kbootstrap.errors import ArtifactError, InvalidInput
from kbootstrap.events import Progress, Sink

_MIRROR_FORM = "use the form http://HOST/PATH, https://HOST/PATH or file:///PATH"
_MACHINES = {"amd64": "x86_64"}
_PORTAL = "a captive portal or proxy may require a login: open the URL in a browser on this machine"


@dataclass(frozen=True)
class ReleaseSource:
    """Downloads files and verifies each against its pinned digest, or the one published next to it."""

    settings: SourceSettings

    def key(self, job: ArtifactJob, name: str) -> str | None:
        """The cache key: the file's published address, since a version is published only once."""
        download = replace(job, names=(name,)).download
        if download is None:
            return None
        return f"release {_expand(download.file, job, name)}{f'#{name}' if download.member else ''}"

    def provide(self, job: ArtifactJob, work: Path, emit: Sink) -> ProvidedFiles:
        """Download the job's files and unpack archives."""
        download = job.download
        if download is None:
            raise Unavailable(f"upstream does not publish {', '.join(job.names)} for {job.os}")
        made_from = f"downloaded from {self._mirror[0] or download.file.split('/', 1)[0]}"
        if download.member is None:
            files = {name: self._file(download, job, name, work, emit) for name in job.names}
            return ProvidedFiles(files, made_from)
        archive = self._file(download, job, job.names[0], work, emit)
        members = {name: _expand(download.member, job, name) for name in job.names}
        return ProvidedFiles(extract(archive, members, work), made_from)

    def _file(self, download: Download, job: ArtifactJob, name: str, work: Path, emit: Sink) -> Path:
        address = _expand(download.file, job, name)
        subject = job.subject if download.member else replace(job, project_name=name).subject
        expected = load_digests().get(address) or self._published_digest(job, address, work / f"{name}.digest")
        url, target = self.url(address), work / f"{name}.download"
        timeouts = DownloadTimeouts.of(self.settings)
        digest = fetch(url, target, self.web, timeouts, lambda done, size: emit(Progress(subject, done, size)))
        if digest != expected:
            _require_no_web_page(url, target)
            raise ArtifactError(
                f"{subject}: {url} has the digest {digest} instead of {expected}",
                hint="the file was damaged or replaced in transit and has been discarded: check the mirror or proxy",
            )
        return target

    def _published_digest(self, job: ArtifactJob, address: str, target: Path) -> str:
        """The digest of the file at `address`, from the first digest file that lists it."""
        errors: list[ArtifactError] = []
        for url in map(self.url, downloads(job)[address]):
            try:
                text = fetch_text(url, target, self.web, DownloadTimeouts.of(self.settings))
                if digest := find_digest(text, address.rpartition("/")[2]):
                    return digest
                _require_no_web_page(url, target)
                errors.append(ArtifactError(f"{job.subject}: {url} has no SHA-256 of {address}"))
            except Unavailable as error:
                errors.append(error)
        if not errors:
            raise Unavailable(
                f"{job.subject} publishes no digest to check {address} against",
                hint="use the artifact source `build`",
            )
        first = errors[0]
        raise type(first)("; ".join(error.message for error in errors), hint=first.hint) from first

    def url(self, address: str) -> str:
        """The URL of a published address, on the mirror if there is one. It contains no credentials."""
        mirror, _ = self._mirror
        return f"{mirror}/{address}" if mirror else f"https://{address}"

    def mirrored(self, url: str) -> str | None:
        """Where the mirror has any other URL; None without a mirror, or if the URL may contain a secret."""
        parts = parse_url(url, ("http", "https"))
        mirror = self._mirror[0]
        if mirror is None or parts is None or parts.query or parts.username:
            return None
        return url if url.startswith(f"{mirror}/") else self.url(f"{parts.netloc}{parts.path}")

    @cached_property
    def _mirror(self) -> tuple[str | None, Mapping[str, str]]:
        """The mirror's URL, safe to display, and the credentials for its server."""
        if self.settings.mirror is None:
            return None, {}
        address = parse_url(self.settings.mirror.rstrip("/"), ("http", "https", "file"))
        if address is None:
            raise InvalidInput("the mirror's URL is not valid", hint=_MIRROR_FORM)
        host, login = host_of(address), auth_from_url(address) or auth_from_netrc(address.hostname or "")
        return urlunsplit(address._replace(netloc=host)), {host: login} if login else {}

    @cached_property
    def web(self) -> HttpClient:
        """The HTTP client, with the proxy and the mirror's credentials."""
        return HttpClient.of(self.settings, self._mirror[1])


def downloads(job: ArtifactJob) -> dict[str, tuple[str, ...]]:
    """Map the URL of each of a job's files to the URLs of its digest files, all without scheme. Empty for an image."""
    download = job.download
    if download is None:
        return {}
    files = {_expand(download.file, job, name): name for name in job.names}
    return {file: tuple(_expand(url, job, name, file=file) for url in download.digest) for file, name in files.items()}


def _require_no_web_page(url: str, file: Path) -> None:
    with file.open("rb") as content:
        if is_web_page(content.read(100)):
            raise Unavailable(f"{url} leads to a web page instead of the file", hint=_PORTAL)


def _expand(pattern: str, job: ArtifactJob, name: str, **more: str) -> str:
    machine = _MACHINES.get(job.arch, job.arch)
    return pattern.format(version=job.version, os=job.os, arch=job.arch, machine=machine, name=name, **more)
