"""Choose the key with which all etcd hosts of a cluster sign their backups."""

from collections.abc import Mapping
from typing import Any

from kbootstrap.agent.storage.signatures import UNSIGNED, KeyFile
from kbootstrap.components.etcd.backup import DIRECTORY, JOB, RECIPIENTS
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.signing import SIGNING_KEY
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.paths import ABSENT, PathState
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki.backup_signing import current_key, new_signing_key, trusting
from kbootstrap.shell import sh

KEY_FILE = PathState(SIGNING_KEY)
_HAS_UNSIGNED = Succeeds(
    sh(t"""\
[ -e {RECIPIENTS} ] && ! grep -qs signing_key {JOB.config} && exit 0
for file in {DIRECTORY}/*.tar.age; do
  [ -e "${{file%.tar.age}}.json" ] && ! grep -q '"signature":' "${{file%.tar.age}}.json" && exit 0
done
exit 1""")
)
"""Whether a host has a backup job that does not sign, or backups of one."""


def signing_facts(cluster: Cluster, host: Host) -> tuple[Fact[Any], ...]:
    """Return the facts for `signing_key`. A control-plane host may be about to hand etcd over to other hosts."""
    return (KEY_FILE, _HAS_UNSIGNED) if cluster.settings.backup.on and not host.is_only_worker else ()


def installed_key(facts: Mapping[str, Facts]) -> KeyFile | None:
    """Return the latest key that the hosts have."""
    return current_key(of_host.get(KEY_FILE, ABSENT).content for of_host in facts.values())


def signing_key(cluster: Cluster, facts: Mapping[str, Facts]) -> KeyFile | None:
    """Return the hosts' key, or else a new one; None without backups.

    It also trusts the inventory's signers; only those, if they include the key itself.
    """
    if not cluster.settings.backup.on:
        return None
    has_unsigned = any(of_host.get(_HAS_UNSIGNED, False) for of_host in facts.values())
    key = installed_key(facts) or new_signing_key([UNSIGNED] if has_unsigned else [])
    listed = cluster.settings.backup.signers
    return trusting(key._replace(trusted=()) if key.signer in listed else key, listed)
