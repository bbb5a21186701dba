"""The checks before a rotation, and the description of what it will do."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime

from kbootstrap.components.store_auth import enabled_stores
from kbootstrap.engine.playbook import Playbook
from kbootstrap.errors import Advice, KbootstrapError, PreflightFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.pki import gather_pki, pki_facts
from kbootstrap.grouping import grouped, named
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.rotation.api import RotationHosts
from kbootstrap.operations.rotation.dependents import clients, stranded_pods
from kbootstrap.operations.runner.converge import PlaybookRequest, check_and_plan
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.certificate import parse_certificates
from kbootstrap.pki.encryption import SECRETS
from kbootstrap.pki.kms import configured_encryption, former_plugins
from kbootstrap.pki.replacement import ALL, begin_rotation, keys_named
from kbootstrap.pki.rotation_record import Key, RotationRecord
from kbootstrap.pki.supplied import replacement_cas
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.transport.parallel import on_all

_SKIPPED_PHASES = ("addons", "registry-images", "pods", "own-network", "node-disks", "backup-test")
"""The phases of `up` that use no key. An unhealthy application or a blocked drain must not hold up a rotation."""


@dataclass(frozen=True, slots=True)
class PlannedRotation:
    """A rotation that may begin or resume. `clients` lose access; `pending` changes of `up` are applied too."""

    record: RotationRecord
    resumed: bool
    replaced: tuple[str, ...]
    clients: tuple[str, ...]
    pending: tuple[str, ...]
    stranded: tuple[str, ...]
    """The pods that must restart before the switch."""


def rotation_playbook(record: RotationRecord, *, force: bool = False) -> Playbook:
    """The phases of `up` that bring the hosts to a stage of a rotation.

    The stores' credential changes with the CA. Unless forced, each stage waits until their pods accept it.
    """
    playbook = builtin_playbook("up")
    updates = {name: {"components": (), "checks": (), "always": False} for name in _SKIPPED_PHASES}
    if Key.CA in record.pairs:
        updates["addons"] = {"components": ("stores",), "checks": () if force else ("stores-ready",)}
    phases = (phase.model_copy(update=updates.get(phase.phase)) for phase in playbook.phases)
    return playbook.model_copy(update={"phases": tuple(phases)})


def read_pki(hosts: RotationHosts) -> Pki:
    """Read the cluster's keys. Raises PreflightFailed if it has none."""
    facts = on_all(hosts.connections, lambda name, host: read_facts(host, pki_facts(hosts.cluster.host(name))))
    pki = gather_pki(hosts.cluster, facts, datetime.now(UTC))
    if pki is None:
        raise PreflightFailed(
            "the control-plane hosts have no keys: there is no cluster yet", hint=Advice("{} creates it", "up")
        )
    return pki


def plan_rotation(run: Run, hosts: RotationHosts, pki: Pki, name: str) -> PlannedRotation:
    """Plan the rotation `name`, or the rest of it. Changes nothing. Raises PreflightFailed and InvalidInput."""
    cluster, record, now = hosts.cluster, pki.rotation, datetime.now(UTC)
    if not record.in_progress:
        days, key_type = cluster.settings.certificates.authority_days, cluster.settings.service_accounts.key_type
        supplied = replacement_cas(pki, cluster, keys_named(name))
        record = begin_rotation(pki, name, supplied, cluster.name, now, days, key_type)
    pending = _pending_changes(run, record)
    try:
        affected, stranded = tuple(clients(hosts, record)), tuple(stranded_pods(hosts, record))
    except KbootstrapError as error:  # the rotation may be what brings the API back
        affected, stranded = (f"unknown clients: {error.message}",), ()
    replaced = (*_replaced(record), *(_plugin_changes(pki, cluster) if record.encryption_secret else ()))
    if Key.CA in record.pairs and (stores := enabled_stores(cluster)):
        replaced += (f"the credential of {' and '.join(stores)}, whose pods restart in each stage",)
    if name == ALL and cluster.settings.backup.on:
        replaced += ("the key that signs backups; the former ones stay trusted",)
    return PlannedRotation(record, pki.rotation.in_progress, replaced, affected, pending, stranded)


def _pending_changes(run: Run, record: RotationRecord) -> tuple[str, ...]:
    """Run the checks of `up`, and describe its changes. There is no such plan with an expired CA."""
    if any(pair.expired for pair in record.pairs.values()):
        return ()
    plan = check_and_plan(run, PlaybookRequest(rotation_playbook(record))).plan
    due = ((change.title, task.host) for task in plan.tasks for change in task.changes if not change.losses)
    by_title = grouped(due, lambda pair: pair[0])
    return tuple(f"{title}, on {named(host for _, host in pairs)}" for title, pairs in by_title.items())


def _plugin_changes(pki: Pki, cluster: Cluster) -> Iterator[str]:
    config = configured_encryption(pki, cluster)
    for plugin in former_plugins(config, cluster.settings.kube_apiserver.kms):
        yield f"the KMS plugin {plugin.name}: afterward, only earlier backups need it"
    if (writer := config.providers(SECRETS)[0]).kms:
        yield f"not the KMS plugin {writer.name}: all Secrets are rewritten with its current key"


def _replaced(record: RotationRecord) -> Iterator[str]:
    for key in keys_named(record.name):
        old = parse_certificates(record.pairs[key].old) if key in record.pairs else ()
        yield from (f"{key}: {ca.subject}, valid until {ca.not_after:%Y-%m-%d}" for ca in old)
        if not old:
            yield f"{key} key"
