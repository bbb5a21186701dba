"""Manifests that the inventory names by URL, in this machine's cache."""

from contextlib import suppress
from urllib.parse import urlsplit

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.http.client import HttpClient, auth_from_netrc
from kbootstrap.artifacts.http.failures import DEFAULT_HINT, RequestError, Unavailable, translate_os_errors
from kbootstrap.artifacts.http.transfer import DownloadTimeouts, fetch
from kbootstrap.artifacts.release import ReleaseSource
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import MAX_BYTES
from kbootstrap.model.sections.manifest_sources import ManifestSource
from kbootstrap.workflows.planning.artifacts import source_settings

_CHECK_URL = "check the URL and the inventory's `proxy`, or download the file yourself and name it under `path`"


def fetch_manifest(name: str, source: ManifestSource, cluster: Cluster, cache: Cache) -> Artifact:
    """Return a manifest named by URL from the cache, downloading and verifying it if needed. Raises ArtifactError."""
    url, sha256 = source.url or "", source.sha256 or ""
    ref = ArtifactRef(name, sha256[:12], ArtifactKind.MANIFEST)
    key = f"manifest {url} {sha256}"  # a changed URL must not hit the cache even if the digest was not updated
    if found := cache.find({ref: [key]}).get(ref):
        return found
    if cluster.settings.artifacts.source == "cache":
        hint = "create the bundle with this inventory, or run once with another `artifacts.source`"
        raise ArtifactError(f"{url} is not in the cache", hint=hint)
    settings, server = source_settings(cluster), urlsplit(url)
    login = auth_from_netrc(server.hostname or "")
    web = HttpClient.of(settings, {server.netloc: login} if login else {})
    timeouts = DownloadTimeouts.of(settings)
    with (
        translate_os_errors(url, cache.root),
        cache.work_directory(f"manifest-{name}", timeouts.deadline, lambda: None) as work,
    ):
        mirror = ReleaseSource(settings)
        with suppress(Unavailable):  # a mirror need not have users' manifests
            if (copy := mirror.mirrored(url)) and fetch(copy, work / name, mirror.web, timeouts, _limit_size) == sha256:
                return cache.add(key, ref, work / name, made_from=copy)
        try:
            actual = fetch(url, work / name, web, timeouts, _limit_size)
        except Unavailable as error:
            raise ArtifactError(error.message, hint=_CHECK_URL if error.hint == DEFAULT_HINT else error.hint) from error
        if actual != sha256:
            raise ArtifactError(
                f"the SHA-256 digest of {url} is {actual}, not {sha256}",
                hint="name the URL of a fixed version; if you trust the file as it is now, update `sha256`",
            )
        return cache.add(key, ref, work / name, made_from=url)


def _limit_size(received: int, _total: int | None) -> None:
    if received > MAX_BYTES:
        raise RequestError(f"the manifest is larger than {MAX_BYTES // 2**20} MiB")
