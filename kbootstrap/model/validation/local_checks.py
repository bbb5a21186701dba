"""Checks of the files and variables that an inventory references: repository files and this machine's secrets."""

import os
import shutil
import stat
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from enum import Enum
from pathlib import Path

from kbootstrap.model.cluster import Cluster, HostKeys
from kbootstrap.model.inventory import Inventory, SshEntry
from kbootstrap.model.objects.manifests import RELATIVE, Known, ObjectKey, Reading, is_kustomization
from kbootstrap.model.resolve import Surroundings
from kbootstrap.model.sections.addons import files, secrets
from kbootstrap.model.sections.applications import Application
from kbootstrap.model.sections.image_registry import LONGEST_PASSWORD
from kbootstrap.model.sections.settings import Settings
from kbootstrap.model.validation.alertmanager_file import alertmanager_findings
from kbootstrap.model.validation.chart_files import mistakes
from kbootstrap.model.validation.finding import Finding
from kbootstrap.model.validation.served_certificate import (
    UNREADABLE,
    certificate_faults,
    certificates,
    is_due,
    key_faults,
)
from kbootstrap.model.values.passwords import StoredPassword
from kbootstrap.model.yaml.document import Location

_TIMEOUT = 10
"""Timeout in seconds for local commands. A check that times out is left to the hosts later."""

_LONG_AGO = "2000-01-01"


def local_findings(
    inventory: Inventory, cluster: Cluster, around: Surroundings, environ: Mapping[str, str]
) -> Iterator[Finding]:
    """Check the SSH files and secrets, which only the machine that applies the inventory has."""
    # With accept-new, the known hosts file may not exist yet.
    needed = {host.ssh.known_hosts for host in cluster.hosts if host.ssh.host_keys is not HostKeys.ACCEPT_NEW}
    for where, entry in _logins(inventory):
        yield from _login_files(where, entry, around)
        yield from _password((*where, "sudo_password"), entry.sudo_password, around, environ)
        if entry.known_hosts is not None and around.path(entry.known_hosts) in needed:
            yield from _file((*where, "known_hosts"), around.path(entry.known_hosts))
    yield from _password(("proxy", "password"), inventory.proxy.password, around, environ)
    for place, secret in secrets(inventory.addons):
        # Only warnings, because `status` and `open` must work without them. `plan` and `up` have their own check.
        yield from (replace(one, warning=True) for one in _password(place, secret, around, environ))
    yield from _registries(inventory, around)
    for name, target in inventory.backup.targets.items():
        for option, source in target.secrets.items():
            where = ("backup", "targets", name, "secrets", option, "file")
            yield from _file(where, around.path(source.file), Privacy.REQUIRED)
        if target.known_hosts is not None:
            yield from _file(("backup", "targets", name, "known_hosts"), around.path(target.known_hosts))
    for name, application in cluster.settings.applications.items():
        yield from _key(("applications", name, "key"), application)


def repository_findings(settings: Settings, directory: Path, *, local: bool) -> Iterator[Finding]:
    """Check the manifests, charts, certificates and backup schedule of the inventory in `directory`.

    Unless `local`, a file may be absent if a checkout of the repository is not expected to have it.
    """

    def is_checked(path: Path) -> bool:
        return local or _exists(path) or (path.is_relative_to(directory) and not _is_ignored(path, directory))

    yield from _schedule(settings.backup.schedule)
    yield from _manifests(settings, is_checked)
    for name, chart in settings.charts.items():
        for problem in mistakes(chart, is_checked):
            yield Finding(("charts", name), f"{problem.place}: {problem.message}", problem.hint)
    # Certificates are often kept with their keys, outside of the repository.
    for name, registry in settings.containerd.registries.items():
        if registry.ca_file is not None and (local or _exists(registry.ca_file)):
            # Only a warning: it does no harm if no image is pulled from that registry.
            yield from _ca_file(("containerd", "registries", name, "ca_file"), registry.ca_file, warning=True)
    for name, key, path in files(settings.addons, "ca_file"):
        if local or _exists(path):
            yield from _ca_file(("addons", name, key), path)
    for name, key, path in files(settings.addons, "alertmanager_file"):
        if is_checked(path):
            yield from _alertmanager(("addons", name, key), path, settings)
    for name, application in settings.applications.items():
        if application.certificate is not None and (local or _exists(application.certificate)):
            where = ("applications", name, "certificate")
            yield from _certificate(where, application.certificate, application.server_names, datetime.now(UTC))


def _exists(path: Path) -> bool:
    return os.path.lexists(path)  # unlike Path.exists, it never raises


def _is_ignored(path: Path, directory: Path) -> bool:
    """Whether git ignores a path, as it does decrypted secrets and generated files."""
    git = shutil.which("git")
    if git is None or not str(path).isprintable():
        return False
    return bool(_run_local(git, "-C", str(directory), "check-ignore", "--", str(path), f"{path}/"))


def _registries(inventory: Inventory, around: Surroundings) -> Iterator[Finding]:
    """Check the password files of external registries and of the built-in one."""
    for name, registry in inventory.containerd.registries.items():
        place = ("containerd", "registries", name)
        if registry.password_file is not None:
            yield from _file((*place, "password_file"), around.path(registry.password_file), Privacy.REQUIRED)
    for name, login in inventory.registry.users.items():
        yield from _login(("registry", "users", name, "file"), around.path(login.file))


def _ca_file(place: Location, path: Path, *, warning: bool = False) -> Iterator[Finding]:
    """Check a file of CA certificates."""
    missing = [*_file(place, path)]
    yield from missing
    if not missing and not certificates(path.read_bytes()):
        yield Finding(place, f"{path}: {UNREADABLE[0]}", UNREADABLE[1], warning)


def _alertmanager(where: Location, path: Path, settings: Settings) -> Iterator[Finding]:
    names = [str(place[-1]) for place, _ in secrets(settings.addons)]
    proxy = bool(settings.proxy.http or settings.proxy.https)
    yield from [*_file(where, path)] or alertmanager_findings(where, path.read_bytes(), names, proxy=proxy)


def _manifests(settings: Settings, is_checked: Callable[[Path], bool]) -> Iterator[Finding]:
    """Check the user's manifests. Kustomizations are checked only after kustomize has built them."""
    known: Known = {
        ObjectKey("", "Namespace", "", namespace): f"tenants.{name}"
        for name, tenant in settings.tenants.items()
        for namespace in tenant.namespaces
    }
    for name, source in settings.manifests.items():
        if source.path is not None and is_checked(source.path) and not is_kustomization(source.path):
            reading = Reading(known, source.namespace).read(source.path)
            for problem in reading.problems:
                yield Finding(("manifests", name), f"{problem.place}: {problem.message}", problem.hint)
            for file in () if reading.problems else reading.empty_files:
                message = f"{file} is empty: `up` deletes the objects that it held"
                yield Finding(("manifests", name), message, "restore or remove the file", warning=True)


def _schedule(event: str | None) -> Iterator[Finding]:
    """Check a schedule with the local systemd, if there is one; the hosts would report errors much later."""
    program = shutil.which("systemd-analyze")
    if event is None or program is None:
        return
    where, never = ("backup", "schedule"), "Next elapse: never"
    output = _run_local(program, "calendar", "--", event)
    if output is None:
        yield Finding(where, f"systemd cannot parse {event!r}", "such as '*-*-* 00/6:00:00', every six hours")
    elif never in output:
        # A one-time event in the past is only a warning: it was valid once, and every command loads the inventory.
        has_been = never not in (_run_local(program, "calendar", f"--base-time={_LONG_AGO}", "--", event) or "")
        message = f"{event!r} has passed" if has_been else f"{event!r} never occurs"
        yield Finding(where, message, "there would be no backups", warning=has_been)


def _run_local(*command: str) -> str | None:
    """Run a local command and return its output: "" if it cannot run or times out, None if it fails."""
    try:
        output = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=_TIMEOUT, env={"LC_ALL": "C"}
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return output.stdout if output.returncode == 0 else None


def _certificate(where: Location, path: Path, server_names: Sequence[str], now: datetime) -> Iterator[Finding]:
    """Check an application's certificate."""
    missing = [*_file(where, path)]
    yield from missing
    if missing:
        return
    certificate = path.read_bytes()
    for message, hint in certificate_faults(certificate, server_names, now):
        yield Finding(where, f"{path}: {message}", hint)
    left = is_due(certificate, now)
    if left is not None:
        yield Finding(where, f"{path} expires in {left} days", "renew it, then run `kbootstrap up`", warning=True)


def _key(where: Location, application: Application) -> Iterator[Finding]:
    """Check the private key of an application's certificate."""
    if application.certificate is None or application.key is None:
        return
    yield from _file(where, application.key, Privacy.REQUIRED)
    if not any((*_file(where, application.key), *_file(where, application.certificate))):
        for message, hint in key_faults(application.key.read_bytes(), application.certificate.read_bytes()):
            yield Finding(where, f"{application.key}: {message}", hint)


def _logins(inventory: Inventory) -> Iterator[tuple[tuple[str, ...], SshEntry]]:
    yield ("ssh",), inventory.ssh
    for name, group in inventory.groups.items():
        yield ("groups", name, "ssh"), group.ssh
    for name, host in inventory.hosts.items():
        yield ("hosts", name, "ssh"), host.ssh


def _login_files(where: tuple[str, ...], entry: SshEntry, around: Surroundings) -> Iterator[Finding]:
    if entry.config_file is not None:
        yield from _file((*where, "config_file"), around.path(entry.config_file))
    if entry.identity_file is not None:
        # A public key selects the matching private key in the agent.
        privacy = Privacy.NO_MATTER if entry.identity_file.suffix == ".pub" else Privacy.ADVISED
        yield from _file((*where, "identity_file"), around.path(entry.identity_file), privacy)


def _password(
    place: Location, source: StoredPassword | None, around: Surroundings, environ: Mapping[str, str]
) -> Iterator[Finding]:
    if source is None:
        return
    if source.file is not None:
        yield from _file((*place, "file"), around.path(source.file), Privacy.REQUIRED)
    if source.env is not None and source.env not in environ:
        yield Finding((*place, "env"), f"the variable {source.env} is not set", f"export {source.env}=…")


def _login(where: Location, path: Path) -> Iterator[Finding]:
    """Check the password file of an image registry user."""
    missing = [*_file(where, path, Privacy.REQUIRED)]
    yield from missing
    if not missing and not 0 < len(path.read_bytes().rstrip(b"\r\n")) <= LONGEST_PASSWORD:
        yield Finding(where, f"{path} does not contain a valid password", f"1 to {LONGEST_PASSWORD} characters")


class Privacy(Enum):
    """Whether a file must be readable only by its owner."""

    NO_MATTER = 0
    ADVISED = 1
    REQUIRED = 2


def _file(where: Location, path: Path, privacy: Privacy = Privacy.NO_MATTER) -> Iterator[Finding]:
    try:
        status = path.stat()
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else str(error)
        yield Finding(where, f"{path}: {reason}", RELATIVE)
        return
    if not stat.S_ISREG(status.st_mode):
        yield Finding(where, f"{path} is {'a directory' if stat.S_ISDIR(status.st_mode) else 'not a regular file'}")
    elif not os.access(path, os.R_OK):
        yield Finding(where, f"{path} cannot be read", f"check its mode and owner: ls -l {path}")
    elif privacy is not Privacy.NO_MATTER and _is_open(status):
        warning = privacy is Privacy.ADVISED
        yield Finding(where, f"{path} can be read by others", f"chmod 600 {path}", warning)


def _is_open(file: os.stat_result) -> bool:
    """Whether other users can read a file. Group access to another user's file is accepted, because Kubernetes mounts
    Secrets that way for non-root users, regardless of the requested mode."""
    ours = os.getuid() in (0, file.st_uid)
    return bool(file.st_mode & (0o077 if ours else 0o007))
