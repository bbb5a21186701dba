"""The checks of KMS plugins before a plan makes apiservers depend on them, and the steps that are left to the user."""

from collections.abc import Iterator, Mapping
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.errors import PreflightFailed, Problem
from kbootstrap.events import Note, Sink
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.kms import ABSENT, DENIED, NOT_V2, KmsFailures, failure_of
from kbootstrap.pki.encryption import SECRETS, Provider
from kbootstrap.pki.kms import configured_encryption, former_plugins
from kbootstrap.pki.paths import RUNNING_ENCRYPTION_CONFIG
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

_HIDDEN = ("/tmp", "/var/tmp", "/home", "/root", "/run/user", str(RUNNING_ENCRYPTION_CONFIG.parent))  # noqa: S108
"""The directories that the apiserver's unit hides (PrivateTmp, ProtectHome) or removes (RuntimeDirectory)."""
_ROTATE = "`kbootstrap rotate encryption`"
_HINTS = {
    ABSENT: "start the plugin on this host, or correct the endpoint",
    DENIED: "run the plugin as root, or let the group root write to its socket",
    NOT_V2: "install a version of the plugin that does",
}


def check_kms(contexts: Mapping[str, HostContext], connections: Mapping[str, Connection], emit: Sink) -> None:
    """Raise PreflightFailed if an apiserver would get a plugin that does not work: it would never become ready."""
    control_planes = {name: ctx for name, ctx in contexts.items() if ctx.host.is_control_plane}
    needed = {name: plugins for name, ctx in control_planes.items() if (plugins := _new_plugins(ctx))}
    found = on_all(
        {name: connections[name] for name in needed},
        lambda name, host: [*_problems(contexts[name], needed[name], host)],
    )
    problems = [problem for name in needed for problem in found[name]]
    if fatal := [problem for problem in problems if problem.fatal]:
        raise PreflightFailed(
            "an apiserver is not ready without the KMS plugins that its Secrets may need",
            fatal,
            hint="then run the same command again; `kbootstrap manual hardening kms` shows how to start a plugin",
        )
    for problem in problems:
        emit(Note(f"{problem.text}; {problem.hint}", level="warning"))
    for note in dict.fromkeys(note for ctx in control_planes.values() for note in _notes(ctx)):
        emit(note)


def _new_plugins(ctx: HostContext) -> list[Provider]:
    """Return the plugins that a host's apiserver does not use yet. One that it uses may be what the run repairs."""
    loaded = ctx.pki.loaded_encryption.get(ctx.host.name) if _has_apiserver(ctx) else None
    used = {one.socket for one in loaded.plugins} if loaded else set()
    return [one for one in configured_encryption(ctx.pki, ctx.cluster).plugins if one.socket not in used]


def _has_apiserver(ctx: HostContext) -> bool:
    return bool(ctx.facts.get(kube_apiserver.FLAGS, {}))


def _problems(ctx: HostContext, plugins: list[Provider], connection: Connection) -> Iterator[Problem]:
    fact = KmsFailures(tuple(one.socket for one in plugins))
    failures = read_facts(connection, (fact,))[fact]
    for plugin in plugins:
        why = failures.get(plugin.socket, "")
        hint = _HINTS.get(why, "repair the plugin, or its access to the KMS")
        if hidden := next((path for path in _HIDDEN if PurePosixPath(plugin.socket).is_relative_to(path)), None):
            why, hint = f"the apiserver's unit cannot use {hidden}", "move the socket, for example to /run/kms"
        is_expected = why == ABSENT and bool(ctx.settings.host.services) and not _has_apiserver(ctx)
        if is_expected:
            hint = "one of host.services must start it"
        elif why == ABSENT and ctx.settings.host.services and ctx.pki.loaded_encryption:
            hint += "; if it is new in host.services, first run `up` without the change of kube_apiserver.kms"
        if what := failure_of(plugin, {plugin.socket: why}):
            yield Problem.of(ctx.host.name, "kms-plugin-unusable", what, hint, warning=is_expected)


def _notes(ctx: HostContext) -> Iterator[Note]:
    setting, now = ctx.cluster.settings.kube_apiserver.kms, ctx.pki.encryption
    wanted = configured_encryption(ctx.pki, ctx.cluster)
    writer, was = wanted.providers(SECRETS)[0], now.providers(SECRETS)[0]
    if setting is None and writer.kms:
        yield Note(
            f"the KMS plugin {writer.name} still encrypts Secrets, also in backups: add it to the inventory as"
            " `kube_apiserver.kms`, or set that to `none` to return to a local key"
        )
    former = former_plugins(wanted, setting)
    for plugin in former:
        yield Note(f"keep the KMS plugin {plugin.name} running until {_ROTATE} has rewritten its Secrets")
    if writer.kms and writer != was and ctx.pki.loaded_encryption and not former:
        yield Note(f"existing Secrets do not use the KMS until {_ROTATE} rewrites them")
    if any(one == writer and one.socket != writer.socket for one in now.plugins):
        text = f"the plugin at {writer.socket} must have the key that {writer.name} has used so far"
        yield Note(f"{text}; for another key, change kube_apiserver.kms.name too", level="warning")
