"""The objects of the inventory's `manifests`: read from files, built by kustomize, or downloaded."""

import functools
import os
from contextlib import suppress
from pathlib import Path
from urllib.parse import urlsplit

from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.http.client import HttpClient, auth_from_netrc
from kbootstrap.artifacts.http.failures import DEFAULT_HINT, RequestError, Unavailable, translate_os_errors
from kbootstrap.artifacts.http.transfer import DownloadTimeouts, fetch
from kbootstrap.artifacts.release import ReleaseSource
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError, CommandFailed, InvalidInput, Problem
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import MAX_BYTES, ManifestReader, Object, ObjectOrigins, is_kustomization
from kbootstrap.model.sections.manifest_sources import ManifestSource
from kbootstrap.model.yaml.document import read_text
from kbootstrap.planning.artifacts import cluster_proxy, release_of, source_settings
from kbootstrap.planning.local_commands import local_binary, run_local

_CHECK_URL = "check the URL and the inventory's `proxy`, or download the file yourself and name it under `path`"


def load_user_objects(cluster: Cluster, cache: Cache, emit: Sink) -> dict[str, tuple[Object, ...]]:
    """Return the Kubernetes objects of each entry of the inventory's `manifests`. Raises InvalidInput."""
    known: ObjectOrigins = {}
    kubectl = functools.cache(lambda: local_binary(cluster, release_of(cluster).ref("kubectl"), emit))
    readings = {name: ManifestReader(known, source.namespace) for name, source in cluster.settings.manifests.items()}
    for name, source in cluster.settings.manifests.items():
        reading, path = readings[name], source.path
        try:
            if path is None:
                text = read_text(fetch_manifest(name, source, cluster, cache).path, at_most=MAX_BYTES)
                reading.parse(text, str(source.url)).require_objects(str(source.url))
            elif is_kustomization(path):
                reading.parse(_kustomize(path, kubectl(), cluster), f"{path} (as built)").require_objects(path)
            else:
                reading.read(path)
        except (ArtifactError, CommandFailed) as error:
            reading.problems.append(Problem(error.message, str(path or f"manifests.{name}"), hint=error.hint))
        except InvalidInput as error:
            causes = error.problems or [Problem(error.message, hint=error.hint)]
            reading.problems += [Problem(item.message, f"manifests.{name}", hint=item.hint) for item in causes]
    problems = [problem for reading in readings.values() for problem in reading.problems]
    if problems:
        raise InvalidInput("the inventory's manifests cannot be applied", problems)
    return {name: tuple(reading.objects) for name, reading in readings.items()}


def _kustomize(path: Path, kubectl: Path, cluster: Cluster) -> str:
    """Build a kustomization, fetching remote bases through the inventory's proxy. Raises CommandFailed."""
    proxy = cluster_proxy(cluster)
    environment = {**os.environ, **(proxy.environment if proxy else {})}
    return run_local("kubectl kustomize", [str(kubectl), "kustomize", str(path)], environment=environment)


def fetch_manifest(name: str, source: ManifestSource, cluster: Cluster, cache: Cache) -> Artifact:
    """Return a manifest named by URL from the cache, downloading and verifying it if needed. Raises ArtifactError."""
    url, sha256 = source.url or "", source.sha256 or ""
    ref = ArtifactRef(name, sha256[:12], ArtifactKind.MANIFEST)
    key = f"manifest {url} {sha256}"  # a changed URL must not hit the cache even if the digest was not updated
    if cached := cache.find({ref: [key]}).get(ref):
        return cached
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
