"""The checks of KMS plugins before a plan makes apiservers depend on them, and the steps that are left to the user."""

from collections.abc import Iterator
from pathlib import PurePosixPath

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import Note
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.kms import ABSENT, DENIED, NOT_V2, KmsFailures, failure_of
from kbootstrap.model.cluster import Host
from kbootstrap.pki.encryption import SECRETS, Provider
from kbootstrap.pki.kms import configured_encryption, former_plugins
from kbootstrap.pki.paths import RUNNING_ENCRYPTION_CONFIG
from kbootstrap.planning.component import Draft
from kbootstrap.transport.parallel import on_all

_HIDDEN = ("/tmp", "/var/tmp", "/home", "/root", "/run/user", str(RUNNING_ENCRYPTION_CONFIG.parent))  # noqa: S108
"""The directories that the apiserver's unit hides (PrivateTmp, ProtectHome) or removes (RuntimeDirectory)."""
_ROTATE = "`kbootstrap rotate encryption`"
_HINTS = {
    ABSENT: "start the plugin on this host, or correct the endpoint",
    DENIED: "run the plugin as root, or let the group root write to its socket",
    NOT_V2: "install a version of the plugin that does",
}


def check_kms(draft: Draft) -> Draft:
    """Raise PreflightFailed if an apiserver would get a plugin that does not work: it would never become ready."""
    scope = draft.scope
    hosts = [host for host in map(scope.cluster.host, scope.targets) if host.is_control_plane]
    needed = {host.name: plugins for host in hosts if (plugins := _new_plugins(draft, host))}
    by_host = on_all(needed, lambda name, plugins: [*_problems(draft, scope.cluster.host(name), plugins)])
    problems = [problem for of_host in by_host.values() for problem in of_host]
    if fatal := [problem for problem in problems if problem.fatal]:
        raise PreflightFailed(
            "an apiserver is not ready without the KMS plugins that its Secrets may need",
            fatal,
            hint="then run the same command again; `kbootstrap manual hardening kms` shows how to start a plugin",
        )
    for problem in problems:
        scope.emit(Note(f"{problem.text}; {problem.hint}", level="warning"))
    for note in dict.fromkeys(_notes(draft) if hosts else ()):
        scope.emit(note)
    return draft


def _new_plugins(draft: Draft, host: Host) -> list[Provider]:
    """Return the plugins that a host's apiserver does not use yet. One that it uses may be what the run repairs."""
    loaded = draft.pki.loaded_encryption.get(host.name) if _has_apiserver(draft, host) else None
    used = {plugin.socket for plugin in loaded.plugins} if loaded else set()
    return [
        plugin for plugin in configured_encryption(draft.pki, draft.scope.cluster).plugins if plugin.socket not in used
    ]


def _has_apiserver(draft: Draft, host: Host) -> bool:
    return bool(draft.scope.facts[host.name].get(kube_apiserver.FLAGS, {}))


def _problems(draft: Draft, host: Host, plugins: list[Provider]) -> Iterator[Problem]:
    fact = KmsFailures(tuple(plugin.socket for plugin in plugins))
    failures = read_facts(draft.scope.connections[host.name], (fact,))[fact]
    services = draft.scope.cluster.settings_for(host).host.services
    for plugin in plugins:
        why = failures.get(plugin.socket, "")
        hint = _HINTS.get(why, "repair the plugin, or its access to the KMS")
        if hidden := next((path for path in _HIDDEN if PurePosixPath(plugin.socket).is_relative_to(path)), None):
            why, hint = f"the apiserver's unit cannot use {hidden}", "move the socket, for example to /run/kms"
        is_expected = why == ABSENT and bool(services) and not _has_apiserver(draft, host)
        if is_expected:
            hint = "one of host.services must start it"
        elif why == ABSENT and services and draft.pki.loaded_encryption:
            hint += "; if it is new in host.services, first run `up` without the change of kube_apiserver.kms"
        if what := failure_of(plugin, {plugin.socket: why}):
            yield Problem.of(host.name, "kms-plugin-unusable", what, hint, warning=is_expected)


def _notes(draft: Draft) -> Iterator[Note]:
    setting, now = draft.scope.cluster.settings.kube_apiserver.kms, draft.pki.encryption
    wanted = configured_encryption(draft.pki, draft.scope.cluster)
    writer, was = wanted.providers(SECRETS)[0], now.providers(SECRETS)[0]
    if setting is None and writer.kms:
        yield Note(
            f"the KMS plugin {writer.name} still encrypts Secrets, also in backups: add it to the inventory as"
            " `kube_apiserver.kms`, or set that to `none` to return to a local key"
        )
    former = former_plugins(wanted, setting)
    for plugin in former:
        yield Note(f"keep the KMS plugin {plugin.name} running until {_ROTATE} has rewritten its Secrets")
    if writer.kms and writer != was and draft.pki.loaded_encryption and not former:
        yield Note(f"existing Secrets do not use the KMS until {_ROTATE} rewrites them")
    if any(plugin == writer and plugin.socket != writer.socket for plugin in now.plugins):
        text = f"the plugin at {writer.socket} must have the key that {writer.name} has used so far"
        yield Note(f"{text}; for another key, change kube_apiserver.kms.name too", level="warning")
