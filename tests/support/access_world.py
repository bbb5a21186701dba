"""Control-plane hosts as directories on this machine, and an API that stores RBAC objects."""

import base64
import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from shlex import quote
from types import SimpleNamespace
from typing import Any

import pytest

from kbootstrap.errors import KbootstrapError, Unreachable
from kbootstrap.events import Note, ignore
from kbootstrap.facts.system.paths import PathState
from kbootstrap.kube.requests import ADMIN_CONF, ApiResponse, decompressed
from kbootstrap.operations.certificates import kubeconfig
from kbootstrap.operations.certificates.kubeconfig import IssueKubeconfig, KubeconfigOptions
from kbootstrap.operations.certificates.revocation import Revocation, Revoke
from kbootstrap.operations.runner import runner
from kbootstrap.operations.runner.runner import Operator, run_operation
from kbootstrap.pki.issue import create_ca
from kbootstrap.records.access import listing, store
from kbootstrap.records.access.enforcement import REVIEWS
from kbootstrap.records.access.issued import IssuedKubeconfig
from kbootstrap.transport.connection import Result
from tests.support import responses
from tests.support.fakes import FakeConnection
from tests.support.local_host import GROUP, USER, shell
from tests.support.preflight_facts import cluster

CLUSTER = cluster()
CA = create_ca("kubernetes-ca", "demo", datetime.now(UTC), 365)
EXAMPLE = IssuedKubeconfig(
    id="1a2b3c4d",
    user="ada",
    groups=("shop-developers",),
    admin=False,
    revocable=True,
    issued="2026-11-21T03:46:41+00:00",
    issued_by="root@operations",
    expires="2126-12-21T03:46:41+00:00",
    ca_key="1" * 64,
)


class World:
    """The hosts that are `up`, and the API's `objects` by kind and name."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.directory, self.up, self.has_api = directory, ["cp1", "cp2", "cp3"], True
        self.objects: dict[tuple[str, str], Any] = {}
        self.without_webhook: list[str] = []
        self.ca = directory / "ca.crt"
        self.ca.write_bytes(CA.certificate)
        (directory / "ca.key").write_bytes(CA.key)
        (directory / "admin.conf").write_text("server: https://api.test\n")
        monkeypatch.setenv("XDG_STATE_HOME", str(directory / "local"))
        facts = tuple(PathState(self.ca) if isinstance(fact, PathState) else fact for fact in store.RECORD_FACTS)
        monkeypatch.setattr(store, "RECORD_FACTS", facts)
        monkeypatch.setattr(store, "_BUNDLE", PathState(self.ca))
        monkeypatch.setattr(kubeconfig, "paths", SimpleNamespace(CA_CERTIFICATE=self.ca, CA_KEY=directory / "ca.key"))
        monkeypatch.setattr(listing, "connect_reachable", self._connect)
        monkeypatch.setattr(runner, "connect_unidentified", self._connect)

    @property
    def connections(self) -> dict[str, Host]:
        return {name: Host(name, self) for name in self.up}

    @contextmanager
    def _connect(self, *_: object) -> Iterator[tuple[dict[str, Host], dict[str, KbootstrapError]]]:
        yield self.connections, {} if self.up else {"cp1": Unreachable("no route", host="cp1")}

    def issue(self, user: str = "ada", groups: tuple[str, ...] = (), **more: Any) -> IssuedKubeconfig:
        operation = IssueKubeconfig(KubeconfigOptions(user, groups, timedelta(hours=8), **more))
        return run_operation(CLUSTER, operation, Operator(ignore)).summary[1]

    def revoke(self, name: str) -> Revocation:
        return run_operation(CLUSTER, Revoke(name), Operator(ignore)).summary

    def is_bound(self, record: IssuedKubeconfig) -> bool:
        return bool(self.objects.get(("ClusterRoleBinding", record.object_name), {}).get("subjects"))

    def states(self) -> dict[str, str]:
        found = listing.list_kubeconfigs(CLUSTER)
        return {record.id: found.state(record) for record in found.unexpired()}

    def sync(self, *, restored: bool = False) -> str:
        """Synchronize the records, and return the notes."""
        events: list[object] = []
        store.sync_records(CLUSTER, self.connections, events.append, restored=restored)
        return "\n".join(event.text for event in events if isinstance(event, Note))


def _fake_curl(*answers: ApiResponse) -> str:
    """Return a shell prelude in which curl prints these responses."""
    output = decompressed(responses.printed(*answers).partition(b"\n")[2]).decode()
    return f'timeout() {{ shift; "$@"; }}\ncurl() {{ printf %s {quote(output)}; }}\n'


class Host(FakeConnection):
    def __init__(self, name: str, world: World) -> None:
        super().__init__(name)
        self.world = world

    def run(self, command: str, **_: Any) -> Result:
        return self.run_script(command)

    def run_script(self, script: str, **_: Any) -> Result:
        world = self.world
        if "apply --server-side" in script:
            encoded = "".join(re.findall(r"^[A-Za-z0-9+/=]{4,}$", script.partition("\n}")[0], re.MULTILINE))
            for one in map(json.loads, base64.b64decode(encoded).splitlines()):
                world.objects[one["kind"], one["metadata"]["name"]] = one
            return shell("")
        if "delete clusterrole" in script:
            world.objects = {key: one for key, one in world.objects.items() if key[1] not in script}
            return shell("")
        bindings = [one for (kind, _), one in world.objects.items() if kind == "ClusterRoleBinding"]
        reviews = [responses.ok({"status": {"allowed": False}})] * script.count(REVIEWS)
        answers = reviews or [responses.listing(*bindings)]
        api = _fake_curl(*answers) if world.has_api else _fake_curl(responses.NO_RESPONSE)
        script = script.replace(str(ADMIN_CONF), str(world.directory / "admin.conf"))
        script = script.replace(store.UNCHECKED.command, "true" if self.name in world.without_webhook else "false")
        for directory in (str(store.DIRECTORY), "/var/log/kbootstrap"):
            script = script.replace(directory, str(world.directory / self.name))
        return shell(f"{api}sync() {{ :; }}\n{script.replace('root:root', f'{USER}:{GROUP}')}")
