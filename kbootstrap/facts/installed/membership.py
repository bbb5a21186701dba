"""Which cluster a host belongs to, and under which name: its identity file, and the older files that tell."""

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, lru_cache
from pathlib import PurePosixPath
from typing import Annotated, Self

import yaml
from pydantic import BaseModel, ConfigDict, Field

from kbootstrap.errors import PkiUnusable
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.inventory import FORMER_INVENTORY, INVENTORY, INVENTORY_HOSTS
from kbootstrap.facts.system.paths import ABSENT, STATE_DIR, PathState
from kbootstrap.model.forks import Fork, Lineage
from kbootstrap.pki import paths
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.kubeconfig import parse_credentials
from kbootstrap.pki.pem import first_certificate
from kbootstrap.pki.rotation_record import newest_record

IDENTITY = STATE_DIR / "identity.json"
BACKUP_JOB = PurePosixPath("/etc/kbootstrap/backup/etcd-backup.json")

_NAME = r"[a-z0-9][a-z0-9.-]*"
_KUBECONFIGS = (paths.KUBERNETES / "kubelet.conf", paths.KUBERNETES / "kube-proxy.conf")
_INVENTORIES = (INVENTORY, FORMER_INVENTORY)
_PUBLIC_KEYS = (paths.CA_CERTIFICATE, paths.ETCD_CA_CERTIFICATE, paths.SERVICE_ACCOUNT_PUBLIC)
_NODE_CERTIFICATES = tuple(
    PurePosixPath("/var/lib/kubelet/pki") / name for name in ("kubelet.crt", "kubelet-client-current.pem")
)
_HOST_NAMES = {
    _KUBECONFIGS[0]: rf'name: "?system:node:({_NAME})"?\n',
    PurePosixPath("/etc/systemd/system/etcd.service"): rf"(?s)kbootstrap.*\n  --name=({_NAME})\s",
    PurePosixPath("/etc/kbootstrap/keepalived.conf"): rf"\n  router_id ({_NAME})\n",
}
_PATHS = (IDENTITY, INVENTORY_HOSTS, paths.ROTATION, *_KUBECONFIGS, *_INVENTORIES, *_PUBLIC_KEYS, *_NODE_CERTIFICATES)

MEMBERSHIP_FACTS = tuple(map(PathState, dict.fromkeys((*_PATHS, BACKUP_JOB, *_HOST_NAMES))))
"""The same for all roles: a wrong address may lead to any kind of host."""

_Name = Annotated[str, Field(pattern=f"^{_NAME}$")]


class StoredIdentity(BaseModel):
    """The content of the identity file."""

    model_config = ConfigDict(frozen=True, extra="ignore")

    id: _Name
    cluster: _Name
    host: _Name
    former_names: tuple[_Name, ...] = ()
    """The cluster's earlier names, the latest first."""
    forks: Lineage = ()


@dataclass(frozen=True)
class Membership:
    """What a host's files say. A damaged file says nothing."""

    files: Mapping[PurePosixPath, bytes] = field(repr=False)

    @classmethod
    def of(cls, facts: Facts) -> Self:
        return cls({fact.path: facts.get(fact, ABSENT).content for fact in MEMBERSHIP_FACTS})

    @cached_property
    def stored(self) -> StoredIdentity | None:
        with suppress(ValueError):
            return StoredIdentity.model_validate_json(self.files.get(IDENTITY, b""))
        return None

    @cached_property
    def job_forks(self) -> Lineage:
        """The lineage in the backup job's settings. A fork that forgot it would write among its parent's backups."""
        with suppress(ValueError, LookupError, TypeError):
            return tuple(map(Fork.model_validate, json.loads(self._text(BACKUP_JOB))["config"]["forks"]))
        return ()

    @cached_property
    def cluster_names(self) -> list[str]:
        """The cluster's name in each file that has it. kubeadm's kubeconfigs do not count: theirs is a default."""
        if self.stored:
            return [self.stored.cluster]
        pattern = rf'\nclusters:\n  - name: "({_NAME})"\n'
        names = [name for path in _KUBECONFIGS for name in re.findall(pattern, self._text(path))]
        for path in _INVENTORIES:
            with suppress(yaml.YAMLError, LookupError, TypeError):
                inventory = yaml.load(self._text(path), yaml.BaseLoader)  # noqa: S506 - it builds only strings
                names += re.findall(f"^{_NAME}$", inventory["cluster"]["name"])
        return names

    @cached_property
    def host_names(self) -> list[str]:
        """The host's name in each file that has it."""
        if self.stored:
            return [self.stored.host]
        names = [name for path, pattern in _HOST_NAMES.items() for name in re.findall(pattern, self._text(path))]
        for path in _NODE_CERTIFICATES:
            with suppress(ValueError):
                subject = first_certificate(self.files.get(path, b"")).subject.rfc4514_string()
                names += re.findall(f"CN=system:node:({_NAME})", subject)
        return names

    @cached_property
    def keys(self) -> dict[PurePosixPath, list[str]]:
        """The IDs of the public keys that the host trusts, by the file that should have them."""
        trusted = {path: [*_key_ids(self.files.get(path, b""))] for path in _PUBLIC_KEYS}
        for path in _KUBECONFIGS:
            trusted[paths.CA_CERTIFICATE] += _key_ids(parse_credentials(self.files.get(path, b"")).ca)
        return {path: ids for path, ids in trusted.items() if ids}

    @cached_property
    def rotated_keys(self) -> set[str]:
        """The IDs of the keys that rotations have replaced or are replacing, which other hosts may have."""
        with suppress(PkiUnusable):
            record = newest_record([self.files])
            return {*record.retired, *(key for pair in record.pairs.values() for key in _key_ids(pair.old + pair.new))}
        return set()

    @property
    def inventory_hosts(self) -> set[str]:
        """The cluster's control-plane and etcd hosts, as `ADDRESS (NAME)`, if the host is not one of them."""
        return {*re.findall(rf"(?m)^\S+ \({_NAME}\)$", self._text(INVENTORY_HOSTS))}

    def _text(self, path: PurePosixPath) -> str:
        return self.files.get(path, b"").decode(errors="replace")


@lru_cache  # all hosts have the same CAs
def _key_ids(content: bytes) -> tuple[str, ...]:
    with suppress(ValueError):
        return tuple(key_ids(content))
    return ()
