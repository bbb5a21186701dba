"""Checks the files and variables that an inventory names: those of its repository, and this machine's secrets."""

import os
import shutil
import stat
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from enum import Enum
from pathlib import Path

from kbootstrap.model.addons import files, secrets
from kbootstrap.model.alertmanager_file import alertmanager_findings
from kbootstrap.model.applications import Application
from kbootstrap.model.chart_files import mistakes
from kbootstrap.model.cluster import Cluster, HostKeys
from kbootstrap.model.document import Location
from kbootstrap.model.finding import Finding
from kbootstrap.model.image_registry import LONGEST_PASSWORD
from kbootstrap.model.inventory import Inventory, SshEntry
from kbootstrap.model.manifests import RELATIVE, Known, ObjectKey, Reading, is_kustomization
from kbootstrap.model.passwords import StoredPassword
from kbootstrap.model.resolve import Surroundings
from kbootstrap.model.served_certificate import UNREADABLE, certificate_faults, certificates, is_due, key_faults
from kbootstrap.model.settings import Settings

_PATIENCE = 10
"""Seconds for a program of this machine to answer; without an answer its hosts are asked later."""

_LONG_AGO = "2000-01-01"


def local_findings(
    inventory: Inventory, cluster: Cluster, around: Surroundings, environ: Mapping[str, str]
) -> Iterator[Finding]:
    """What is missing or wrong among the logins and secrets, which only the machine that applies the inventory has."""
    # With accept-new, the file of known hosts may still have to be made.
    needed = {host.ssh.known_hosts for host in cluster.hosts if host.ssh.host_keys is not HostKeys.ACCEPT_NEW}
    for where, entry in _logins(inventory):
        yield from _login_files(where, entry, around)
        yield from _password((*where, "sudo_password"), entry.sudo_password, around, environ)
        if entry.known_hosts is not None and around.path(entry.known_hosts) in needed:
            yield from _file((*where, "known_hosts"), around.path(entry.known_hosts))
    yield from _password(("proxy", "password"), inventory.proxy.password, around, environ)
    for place, secret in secrets(inventory.addons):
        # Only warnings, because `status` and `open` must work without them. `plan` and `up` refuse by themselves.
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
    """What is wrong with the manifests, charts and certificates of the inventory in `directory`, and its schedule.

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
            # A warning: where no image comes from that registry, all goes well without.
            yield from _authority(("containerd", "registries", name, "ca_file"), registry.ca_file, warning=True)
    for name, key, path in files(settings.addons, "ca_file"):
        if local or _exists(path):
            yield from _authority(("addons", name, key), path)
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
    return bool(_asked(git, "-C", str(directory), "check-ignore", "--", str(path), f"{path}/"))


def _registries(inventory: Inventory, around: Surroundings) -> Iterator[Finding]:
    """Those that hosts pull from, and the cluster's own."""
    for name, registry in inventory.containerd.registries.items():
        place = ("containerd", "registries", name)
        if registry.password_file is not None:
            yield from _file((*place, "password_file"), around.path(registry.password_file), Privacy.REQUIRED)
    for name, login in inventory.registry.users.items():
        yield from _login(("registry", "users", name, "file"), around.path(login.file))


def _authority(place: Location, path: Path, *, warning: bool = False) -> Iterator[Finding]:
    """What is wrong with a file of certificates that others' certificates are checked with."""
    missing = [*_file(place, path)]
    yield from missing
    if not missing and not certificates(path.read_bytes()):
        yield Finding(place, f"{path}: {UNREADABLE[0]}", UNREADABLE[1], warning)


def _alertmanager(where: Location, path: Path, settings: Settings) -> Iterator[Finding]:
    names = [str(place[-1]) for place, _ in secrets(settings.addons)]
    proxy = bool(settings.proxy.http or settings.proxy.https)
    yield from [*_file(where, path)] or alertmanager_findings(where, path.read_bytes(), names, proxy=proxy)


def _manifests(settings: Settings, is_checked: Callable[[Path], bool]) -> Iterator[Finding]:
    """What is wrong with people's own objects. What kustomize builds is known when it has built it."""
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
    """What this machine's systemd says of a time, where there is one; the hosts' would say it much later."""
    program = shutil.which("systemd-analyze")
    if event is None or program is None:
        return
    where, never = ("backup", "schedule"), "Next elapse: never"
    said = _asked(program, "calendar", "--", event)
    if said is None:
        yield Finding(where, f"systemd does not understand {event!r}", "such as '*-*-* 00/6:00:00', every six hours")
    elif never in said:
        # A single time that has passed was right once, and every command reads the inventory.
        has_been = never not in (_asked(program, "calendar", f"--base-time={_LONG_AGO}", "--", event) or "")
        message = f"{event!r} has passed" if has_been else f"{event!r} never comes"
        yield Finding(where, message, "there would be no backups", warning=has_been)


def _asked(*command: str) -> str | None:
    """What a program of this machine prints: nothing when it does not answer, None when it refuses."""
    try:
        said = subprocess.run(
            command, capture_output=True, text=True, check=False, timeout=_PATIENCE, env={"LC_ALL": "C"}
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return said.stdout if said.returncode == 0 else None


def _certificate(where: Location, path: Path, server_names: Sequence[str], now: datetime) -> Iterator[Finding]:
    """What is wrong with an application's certificate."""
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
    """What is wrong with the private key of an application's certificate."""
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
        # A public key stands for the private one that the agent has.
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
    """The password of a user of the image registry."""
    missing = [*_file(where, path, Privacy.REQUIRED)]
    yield from missing
    if not missing and not 0 < len(path.read_bytes().rstrip(b"\r\n")) <= LONGEST_PASSWORD:
        yield Finding(where, f"{path} holds no password that the registry takes", f"1 to {LONGEST_PASSWORD} characters")


class Privacy(Enum):
    """Whether only its owner may be able to read a file."""

    NO_MATTER = 0
    ADVISED = 1
    REQUIRED = 2


def _file(where: Location, path: Path, privacy: Privacy = Privacy.NO_MATTER) -> Iterator[Finding]:
    try:
        found = path.stat()
    except (OSError, ValueError) as error:
        reason = error.strerror if isinstance(error, OSError) else str(error)
        yield Finding(where, f"{path}: {reason}", RELATIVE)
        return
    if not stat.S_ISREG(found.st_mode):
        yield Finding(where, f"{path} is {'a folder' if stat.S_ISDIR(found.st_mode) else 'no regular file'}")
    elif not os.access(path, os.R_OK):
        yield Finding(where, f"{path} cannot be read", f"look at its mode and owner: ls -l {path}")
    elif privacy is not Privacy.NO_MATTER and _is_open(found):
        warning = privacy is Privacy.ADVISED
        yield Finding(where, f"{path} can be read by others", f"chmod 600 {path}", warning)


def _is_open(file: os.stat_result) -> bool:
    """Whether others than us can read a file. Somebody else's that we read as its group is meant for us: so Kubernetes
    mounts a Secret for a user who is not root, whatever mode it is to have."""
    ours = os.getuid() in (0, file.st_uid)
    return bool(file.st_mode & (0o077 if ours else 0o007))
