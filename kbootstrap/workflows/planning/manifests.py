"""The objects of the inventory's `manifests`: read from files, built by kustomize, or downloaded."""

import functools
import os
from pathlib import Path

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.errors import ArtifactError, CommandFailed, InvalidInput, Problem
from kbootstrap.events import Sink
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.objects.manifests import MAX_BYTES, ManifestReader, Object, ObjectOrigins, is_kustomization
from kbootstrap.model.yaml.document import read_text
from kbootstrap.workflows.planning.artifacts import cluster_proxy, release_of
from kbootstrap.workflows.planning.local_commands import local_binary, run_local
from kbootstrap.workflows.planning.remote_manifests import fetch_manifest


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
            found = error.problems or [Problem(error.message, hint=error.hint)]
            reading.problems += [Problem(item.message, f"manifests.{name}", hint=item.hint) for item in found]
    problems = [problem for reading in readings.values() for problem in reading.problems]
    if problems:
        raise InvalidInput("the inventory's manifests cannot be applied; nothing was done", problems)
    return {name: tuple(reading.objects) for name, reading in readings.items()}


def _kustomize(path: Path, kubectl: Path, cluster: Cluster) -> str:
    """Build a kustomization, fetching remote bases through the inventory's proxy. Raises CommandFailed."""
    proxy = cluster_proxy(cluster)
    environment = {**os.environ, **(proxy.environment if proxy else {})}
    return run_local("kubectl kustomize", [str(kubectl), "kustomize", str(path)], environment=environment)
