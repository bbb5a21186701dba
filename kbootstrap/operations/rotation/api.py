"""Access to the Kubernetes API and to etcd during a rotation, through the hosts."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import zip_longest

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import Advice, CommandFailed
from kbootstrap.facts.curl import CURL
from kbootstrap.facts.kubernetes.api import TRIES, with_credentials
from kbootstrap.hosts.connected import Hosts
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.steps.step import quote
from kbootstrap.transport.connection import Connection

RESUME_HINT = Advice("{} continues the rotation; {} shows the cluster's health", "resume", "status")

SCRIPT_SECONDS = 600
"""Timeout for listing all objects of a kind, or for a batch of requests."""
_BATCH = 500


@dataclass(frozen=True, slots=True)
class RotationHosts(Hosts):
    """All hosts of a cluster, with the requests that a rotation sends through them."""

    @property
    def control_plane(self) -> Connection:
        return self.connections[self.cluster.control_planes[0].name]

    @property
    def etcd(self) -> Connection:
        return self.connections[self.cluster.etcd_members[0].name]

    def output(self, connection: Connection, script: str, failure: str) -> str:
        """Return a script's output, which is not logged. Raises CommandFailed if it fails or the output is too long."""
        result = connection.run_script(script, timeout=SCRIPT_SECONDS * self.cluster.settings.timeouts.scale)
        if not result.ok or result.truncated:
            output = result.errors if not result.ok else "the output is too long"
            raise CommandFailed(failure, host=connection.name, output=output, hint=RESUME_HINT)
        return result.text

    def list(self, resource: str, fields: Sequence[str], selector: str = "") -> Sequence[Sequence[str]]:
        """Return the name, as NAMESPACE/NAME, and the `fields` (JSONPath) of all objects that the selector matches."""
        columns = "".join(f'{{"|"}}{{{field}}}' for field in fields)
        template = f'{{range .items[*]}}{{.metadata.namespace}}/{{.metadata.name}}{columns}{{"\\n"}}{{end}}'
        options = f"--all-namespaces --field-selector={quote(selector)} --output=jsonpath={quote(template)}"
        text = self.output(self.control_plane, kubectl(f"get {resource} {options}"), f"{resource} cannot be listed")
        return [line.split("|") for line in text.splitlines()]

    def patch(self, paths: Sequence[str], patch: object) -> Sequence[str]:
        """Send a JSON merge patch to each URL-encoded API path. Return those that exist and were not patched."""
        options = (
            f"--cacert {CA_CERTIFICATE} --cert /dev/fd/3 --request PATCH --data {quote(json.dumps(patch))}"
            f" --header 'Content-Type: application/merge-patch+json' --max-time 30 --retry {TRIES - 1}"
            " --write-out '%{http_code} '"
        )
        codes: list[str] = []
        for start in range(0, len(paths), _BATCH):
            config = "".join(f'url = "SERVER{path}"\noutput = /dev/null\n' for path in paths[start : start + _BATCH])
            command = f'printf %s {quote(config)} | sed "s|SERVER|$server|" | {CURL} {options} --config - || :'
            codes += self.output(self.control_plane, with_credentials(command), "the API cannot be reached").split()
        return [path for path, code in zip_longest(paths, codes) if code not in ("200", "404")]
