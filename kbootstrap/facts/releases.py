"""Releases of Helm. It keeps each revision of one in a Secret, whose labels say most of it."""

import base64
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import quote_plus

from kbootstrap.facts.api import AS_DISCOVERY, answers, ask, is_own, items
from kbootstrap.facts.fact import Facts, Single
from kbootstrap.facts.packed import pack, unpack

OWNER = "kbootstrap.io/chart"
"""Label of the Secrets of a release that the inventory has: its entry there."""
CONTENT = "kbootstrap.io/chart-content"
"""The same for what it was made from, and the revision that was: Helm gives labels on to later ones."""

_METADATA = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"

DEPLOYED, FAILED, UNINSTALLED = "deployed", "failed", "uninstalled"
_SETTLED = frozenset((DEPLOYED, FAILED, UNINSTALLED))


class ReleaseKey(NamedTuple):
    """What identifies a release."""

    namespace: str
    name: str

    def __str__(self) -> str:
        return f"{self.namespace}/{self.name}"


@dataclass(frozen=True, slots=True)
class Revision:
    """One revision of a release; `entry` and `content` are our labels, empty where it has none."""

    key: ReleaseKey
    number: int
    status: str
    entry: str = ""
    content: str = ""

    @property
    def secret(self) -> str:
        """The name of its Secret."""
        return f"sh.helm.release.v1.{self.key.name}.v{self.number}"

    @property
    def is_there(self) -> bool:
        """Whether it has not been uninstalled, with its history kept."""
        return self.status != UNINSTALLED

    @property
    def is_stuck(self) -> bool:
        """Whether Helm was killed in the middle of it, and refuses to go on by itself."""
        return self.status not in _SETTLED


@dataclass(frozen=True, slots=True)
class HelmReleases(Single[tuple[Revision, ...] | None]):
    """All revisions that no later one has taken the place of; None where no apiserver answers."""

    waits = True

    @property
    def command(self) -> str:
        selector = quote_plus("owner=helm,status!=superseded")
        return ask([f"/api/v1/secrets?labelSelector={selector}"], accept=_METADATA, patient=True)

    def value(self, output: bytes) -> tuple[Revision, ...] | None:
        answer = next(answers(output), None)
        if answer is None:
            return None
        return tuple(_revision(item["metadata"]) for item in items(answer) if "name" in item["metadata"]["labels"])


RELEASES = HelmReleases()
"""What has to be read of a control-plane host."""


def known_releases(seen: Mapping[str, Facts]) -> tuple[Revision, ...]:
    """What the first host tells that knows; nothing where there is no API yet."""
    answers = (facts.get(RELEASES, None) for facts in seen.values())
    return next((answer for answer in answers if answer is not None), ())


def newest(revisions: Sequence[Revision]) -> Mapping[ReleaseKey, Revision]:
    """The last revision of each release."""
    return {one.key: one for one in sorted(revisions, key=lambda one: one.number)}


def _revision(metadata: Mapping[str, Any]) -> Revision:
    labels = metadata["labels"]
    return Revision(
        ReleaseKey(metadata["namespace"], labels["name"]),
        int(metadata["name"].rpartition(".v")[2]),
        labels.get("status", "unknown"),
        labels.get(OWNER, ""),
        labels.get(CONTENT, ""),
    )


@dataclass(frozen=True, slots=True)
class StoredRevisions(Single[Mapping[Revision, Mapping[str, Any]]]):
    """The Secrets of revisions that are still there."""

    waits = True

    revisions: tuple[Revision, ...]

    @property
    def command(self) -> str:
        paths = [f"/api/v1/namespaces/{one.key.namespace}/secrets/{one.secret}" for one in self.revisions]
        return ask(paths, patient=True) if paths else ":"

    def value(self, output: bytes) -> Mapping[Revision, Mapping[str, Any]]:
        by_place = {(one.key.namespace, one.secret): one for one in self.revisions}
        return {
            by_place[secret["metadata"]["namespace"], secret["metadata"]["name"]]: secret for secret in answers(output)
        }


def content_of(secret: Mapping[str, Any]) -> Mapping[str, Any]:
    """What Helm has written into a Secret; empty where somebody has damaged it."""
    return unpack(base64.b64decode((secret.get("data") or {}).get("release", ""))) or {}


def as_failed(secret: Mapping[str, Any]) -> Mapping[str, Any]:
    """The Secret of a revision as Helm leaves it where it can still say that it was stopped."""
    content = content_of(secret)
    content = {**content, "info": {**content["info"], "status": FAILED, "description": "stopped in the middle"}}
    metadata = {**secret["metadata"], "labels": {**secret["metadata"]["labels"], "status": FAILED}}
    written = base64.b64encode(base64.b64encode(pack(content))).decode()
    return {**secret, "metadata": metadata, "data": {"release": written}}


@dataclass(frozen=True, slots=True)
class ApiVersions(Single[Sequence[str]]):
    """The versions and kinds that the API has beside Kubernetes' own, as charts ask for them."""

    waits = True

    @property
    def command(self) -> str:
        return ask(["/apis"], accept=AS_DISCOVERY, patient=True)

    def value(self, output: bytes) -> Sequence[str]:
        found: dict[str, None] = {}
        for answer in answers(output):
            for group in items(answer):
                for version in group.get("versions", ()):
                    name = f"{group['metadata']['name']}/{version['version']}"
                    if not is_own(name):
                        kinds = (one["responseKind"]["kind"] for one in version.get("resources", ()))
                        found |= dict.fromkeys((name, *(f"{name}/{kind}" for kind in kinds)))
        return tuple(found)
