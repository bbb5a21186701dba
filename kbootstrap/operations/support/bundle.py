"""Collection of a support bundle's contents, and its archive. Takes no lock and changes nothing on the hosts."""

import io
import os
import tarfile
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path

import yaml

from kbootstrap.engine.selectors import apply_limit
from kbootstrap.errors import InvalidInput, KbootstrapError
from kbootstrap.facts.installed.membership import MEMBERSHIP_FACTS
from kbootstrap.health.status.status import Status, all_facts, build_full_status, complete_facts
from kbootstrap.hosts.connect import connect_unidentified, log_directory
from kbootstrap.hosts.gather import gather_facts_over, without_mismatches
from kbootstrap.hosts.identity import as_failure
from kbootstrap.masking.data import mask_data
from kbootstrap.masking.text import MASK, mask
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.yaml.document import is_secret, parse_document
from kbootstrap.operations.support.hosts import FILE_BYTES, collect_host
from kbootstrap.transport.log import newest_files
from kbootstrap.transport.parallel import on_all

ALL_HOSTS_BYTES = 16 * 2**20
"""The size limit for one file, such as a unit's journal, summed over all hosts."""
LOG_BYTES = 20 * 2**20
"""The size limit for the logs of earlier runs."""

_FREE_FORM = frozenset({"values", "vars", "power", "run", "content"})
"""Inventory keys under which users write arbitrary values or commands, which may be secrets under any name."""

_README = f"""\
Review this archive before you share it.

Secrets are replaced with {MASK} where kbootstrap recognizes them: by a name such as `password`, by their form, or
because the inventory and its files contain them. This cannot be complete. Journals, events and logs hold whatever
workloads, hooks and playbooks printed, and a secret without such a name or form remains there.

Hostnames, addresses, user names and the names of Kubernetes objects are not masked.
"""


@dataclass(frozen=True, slots=True)
class Collected:
    """A support bundle's content: the status, the masked files by path, and each host's collection error, if any."""

    status: Status
    files: Mapping[str, str]
    errors: Mapping[str, str]


def collect_diagnostics(cluster: Cluster, limit: Sequence[str], seconds: int) -> Collected:
    """Collect diagnostics of the last `seconds` from the selected hosts. Never raises because of a host's state."""
    hosts = apply_limit(cluster, limit)
    size = min(FILE_BYTES, ALL_HOSTS_BYTES // len(hosts))
    selected = {host.name for host in hosts}
    skipped = {host.name: KbootstrapError("excluded by --limit") for host in cluster.hosts if host.name not in selected}
    with connect_unidentified(cluster, hosts) as (connections, failures):
        facts = gather_facts_over(
            cluster, connections, lambda host: (*all_facts(cluster, host), *MEMBERSHIP_FACTS), skipped | failures
        )
        facts = complete_facts(cluster, connections, without_mismatches(cluster, facts))
        # A host whose facts cannot be read stays in: its logs matter most.
        foreign = facts.mismatches
        failures |= {name: as_failure(problem) for name, problem in foreign.items()}
        status = build_full_status(cluster, facts.seen, facts.unread, datetime.now(UTC))
        status = replace(status, hosts=replace(status.hosts, mismatches=foreign))
        own = {name: connection for name, connection in connections.items() if name not in foreign}
        results = on_all(own, lambda name, to: collect_host(to, cluster.host(name), seconds, size))
    errors = {name: mask(failure.message) for name, failure in failures.items()}
    errors |= {name: mask(result.error) for name, result in results.items() if result.error}
    files = {"README.txt": _README, "inventory.yml": masked_inventory(cluster.inventory)}
    files |= {f"hosts/{name}/{path}": text for name, result in results.items() for path, text in result.files.items()}
    files |= {f"hosts/{name}/error.txt": f"{error}\n" for name, error in errors.items()}
    with suppress(OSError, RuntimeError):  # RuntimeError: the home directory is unknown
        for path in newest_files(log_directory(cluster), LOG_BYTES):
            if path.stat().st_mtime >= time.time() - seconds:
                files[f"logs/{path.name}"] = mask(path.read_text(encoding="utf-8", errors="replace"))
    return Collected(status, files, errors)


def masked_inventory(text: str) -> str:
    """Return an inventory without its comments, free-form values and secrets."""

    def masked(value: object, *, secret: bool) -> object:
        if isinstance(value, dict):
            return {
                key: masked(inner, secret=secret or key in _FREE_FORM or is_secret((key,)))
                for key, inner in value.items()
            }
        if isinstance(value, list):
            return [masked(inner, secret=secret) for inner in value]
        return MASK if secret else value if value is None else str(value)  # YAML cannot write a subclass

    value = mask_data(parse_document(text, Path("inventory")).value)
    return yaml.safe_dump(masked(value, secret=False), sort_keys=False)


@contextmanager
def new_archive(path: Path, *, overwrite: bool) -> Iterator[dict[str, str]]:
    """Yield a mapping to fill with files, then write them atomically as a private .tar.gz. Raises InvalidInput.

    The destination is checked first, so that a wrong path fails before the collection.
    """
    files: dict[str, str] = {}
    with _writing(path):
        _require_free(path, overwrite=overwrite)
        descriptor, temporary = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")  # mode 0600
    try:
        yield files
        with _writing(path):
            with tarfile.open(temporary, "w:gz", compresslevel=6) as archive:
                for name, text in sorted(files.items()):
                    content = text.encode(errors="replace")
                    entry = tarfile.TarInfo(f"support-bundle/{name}")
                    entry.size, entry.mode, entry.mtime = len(content), 0o600, int(time.time())
                    archive.addfile(entry, io.BytesIO(content))
            os.fsync(descriptor)
            _require_free(path, overwrite=overwrite)
            Path(temporary).replace(path)
    finally:
        os.close(descriptor)
        Path(temporary).unlink(missing_ok=True)


def _require_free(path: Path, *, overwrite: bool) -> None:
    if path.exists() and not path.is_file():
        raise InvalidInput(f"{path} is not a regular file", hint="pass a file name to --output")
    if os.path.lexists(path) and not overwrite:
        raise InvalidInput(f"{path} already exists", hint="choose another --output, or pass --overwrite to replace it")


@contextmanager
def _writing(path: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}", hint="choose another --output") from error
