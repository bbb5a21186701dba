"""Access to the Kubernetes API and to etcd during a rotation, through the hosts."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlencode

from kbootstrap.errors import Advice, CommandFailed
from kbootstrap.hosts.connected import Hosts
from kbootstrap.kube.requests import LIST_TIMEOUT, ApiRequest, fetch, merge_patch, send
from kbootstrap.shell import Script
from kbootstrap.transport.connection import Connection

RESUME_HINT = Advice("{} continues the rotation; {} shows the cluster's health", "resume", "status")

SCRIPT_SECONDS = 600
"""Timeout for listing all objects of a kind, or for a batch of requests."""
_BATCH = 500
_PATCH_SECONDS = 30
AS_NAME = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
"""The response to a patch then has only the metadata, and a Secret's values stay on the host."""


@dataclass(frozen=True, slots=True)
class RotationHosts(Hosts):
    """All hosts of a cluster, with the requests that a rotation sends through them."""

    @property
    def control_plane(self) -> Connection:
        return self.connections[self.cluster.control_planes[0].name]

    @property
    def etcd(self) -> Connection:
        return self.connections[self.cluster.etcd_members[0].name]

    def output(self, connection: Connection, script: Script, failure: str) -> str:
        """Return a script's output, which is not logged. Raises CommandFailed if it fails or the output is too long."""
        result = connection.run_script(script, timeout=SCRIPT_SECONDS * self.cluster.settings.timeouts.scale)
        if not result.ok or result.truncated:
            output = result.errors if not result.ok else "the output is too long"
            raise CommandFailed(failure, host=connection.name, output=output, hint=RESUME_HINT)
        return result.text

    def list(self, resource: str, selector: str) -> Iterator[Mapping[str, Any]]:
        """Yield the objects of a resource of the core group that a field selector matches. Raises CommandFailed."""
        query = {"fieldSelector": selector, "limit": str(_BATCH), "continue": ""}
        while True:
            request = ApiRequest(f"/api/v1/{resource}?{urlencode(query)}", seconds=LIST_TIMEOUT)
            page = fetch(self.control_plane, request, f"{resource} cannot be listed", hint=RESUME_HINT)
            yield from page.items
            query["continue"] = page.body["metadata"].get("continue")
            if not query["continue"]:
                return

    def patch(self, paths: Sequence[str], patch: object) -> Sequence[str]:
        """Send a JSON merge patch to each URL-encoded API path. Return those that exist and were not patched."""
        requests = [
            replace(merge_patch(path, patch), accept=AS_NAME, seconds=_PATCH_SECONDS, ends_batch=False)
            for path in paths
        ]
        batches = (requests[start : start + _BATCH] for start in range(0, len(paths), _BATCH))
        responses = (one for batch in batches for one in send(self.control_plane, *batch, seconds=SCRIPT_SECONDS))
        return [
            path for path, response in zip(paths, responses, strict=True) if not (response.ok or response.is_missing)
        ]
