"""Give the etcd hosts another signing key than `up` would: that of a backup, or a successor."""

from collections.abc import Mapping

from kbootstrap.agent.storage.signatures import UNSIGNED, KeyFile
from kbootstrap.backups.archives.archive import Archive
from kbootstrap.components.etcd.signing_key import KEY_FILE, installed_key
from kbootstrap.events import reported_phase
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.baseline import drop_from_baseline
from kbootstrap.facts.installed.signing import SIGNING_KEY
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.backup_signing import current_key, new_signing_key, successor_of
from kbootstrap.shell import joined, sh
from kbootstrap.steps.step import write_file
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_REPLACED = "replaced-signer"
"""The key in a run's memory for the signer that it replaces."""


def restore_key_stages(run: Run, archive: Archive) -> list[Stage]:
    """Give hosts without a key that of the backup, which the inventory already knows."""
    if not run.cluster.settings.backup.on or _read(run):
        return []
    key = current_key([archive.signing_key]) or new_signing_key([UNSIGNED])
    return [action("keys", "install the key that signs backups", lambda run: _write(run, key))]


def replace_key(run: Run) -> None:
    """Replace the hosts' key by a successor, once in an operation. The component `backup` must follow."""
    if key := _read(run):
        if _REPLACED not in run.memory:
            run.memory[_REPLACED] = key.signer
        if run.memory[_REPLACED] == key.signer:
            with reported_phase(run.emit, "signing-key"):
                _write(run, successor_of(key))


def _members(run: Run) -> Mapping[str, Connection]:
    return run.connections_to(run.cluster.etcd_members)


def _read(run: Run) -> KeyFile | None:
    return installed_key(on_all(_members(run), lambda _name, host: read_facts(host, (KEY_FILE,))))


def _write(run: Run, key: KeyFile) -> None:
    lines = (
        sh(t"({drop_from_baseline([SIGNING_KEY])})"),
        sh(t"set -eu\n(umask 022; mkdir -p {SIGNING_KEY.parent.parent})"),
        write_file(SIGNING_KEY, key.content, 0o600, "root", "root"),
        sh(t"sync {SIGNING_KEY}"),
    )
    script = joined(lines)
    on_all(_members(run), lambda _name, host: host.run_script(script).require("the signing key cannot be written"))
