"""Recognize an inventory that is older than the cluster, and refuse it where it would do harm."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from kbootstrap.errors import Advice, Command, Problem
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.kubernetes.nodes import api_view
from kbootstrap.grouping import grouped, named
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host, PasswordKind, Role, Sudo
from kbootstrap.records.generations import (
    HISTORY_FACTS,
    History,
    RecordedHost,
    Summary,
    current_history,
    differing,
    newest_first,
    summarize,
    summarize_copy,
)
from kbootstrap.records.record import holds_record
from kbootstrap.records.request import Kind, Request
from kbootstrap.records.unfinished import unfinished_operations

_NEED_ALL_HOSTS = frozenset({Kind.UPGRADE, Kind.ROTATE})
_CONFIGURING = frozenset({Kind.UP, Kind.PLAYBOOK, Kind.NODE_RESUME, Kind.NODE_REMOVE, Kind.NODE_REPLACE})
_INSTALLING = frozenset({*_NEED_ALL_HOSTS, *_CONFIGURING, Kind.BACKUP_SETUP, Kind.RENEW})
_REVERT = Advice("{} applies this one on purpose", "up --revert")


@dataclass(frozen=True, slots=True)
class Comparison:
    """How an inventory falls behind the history. It is false if the inventory is current, or has only new changes."""

    lacking: Mapping[str, RecordedHost]
    """The cluster's hosts that it does not list."""
    removed: Sequence[str] = ()
    """The hosts that it lists although they were removed."""
    hosts: Sequence[str] = ()
    """The hosts to which it gives an earlier address or earlier roles."""
    settings: Sequence[str] = ()
    """The keys to which it gives an earlier value."""

    def __bool__(self) -> bool:
        return bool(self.lacking or self.removed or self.hosts or self.settings)


def history_facts(host: Host) -> Sequence[Fact[Any]]:
    """Return the facts that the comparison with the history needs from a host."""
    return HISTORY_FACTS if holds_record(host) else ()


def inventory_problems(cluster: Cluster, facts: Mapping[str, Facts], request: Request | None = None) -> list[Problem]:
    """Say how the inventory is older than the cluster. What does no harm in the request, or in `up`, is a warning."""
    history, request = current_history(facts), request or Request(Kind.UP)
    if history is None:
        return []
    unfinished = unfinished_operations(facts)
    subjects = [operation.hosts for operation in unfinished if operation.kind == Kind.NODE_REMOVE]
    subjects += [request.hosts] if request.kind in (Kind.NODE_REMOVE, Kind.NODE_REPLACE) else []
    summary = summarize(cluster)
    comparison = compare(summary, history, facts, {name for names in subjects for name in names})
    if not comparison:
        return []
    recover = _recover_advice(cluster, facts, comparison)
    problems = [*_lacking(cluster, history, comparison.lacking, request, recover)]
    is_safe = request.kind not in _INSTALLING
    for origin, names in grouped(comparison.removed, lambda name: _origin(history, name)).items():
        hint = recover + Advice(f"delete {named(names)} from the inventory; to add a host again: {{}}", "up --revert")
        message = f"lists {named(names)}, removed {origin}"
        problems.append(Problem.of("inventory", "inventory-removed-host", message, hint, warning=is_safe))
    for name in comparison.hosts:
        now, then = history.current.hosts[name], summary.hosts[name]
        moves = now.address != then.address or (Role.ETCD in now.roles) != (Role.ETCD in then.roles)
        message = f"has earlier values for {name}, changed to `{_entry(name, now)}` {_origin(history, name)}"
        warning = is_safe or not moves or bool(unfinished)  # going back is the way to undo an unfinished move
        problems.append(Problem.of("inventory", "inventory-reverted", message, recover + _REVERT, warning=warning))
    origins = {key: generation.origin for generation in history.generations for key in generation.settings}
    for origin, keys in grouped(comparison.settings, origins.__getitem__).items():
        message = f"has earlier values for {named(keys)}, changed {origin}"
        text = "if that is not intended, update it: see `kbootstrap manual operations cluster-identity`"
        problems.append(Problem.of("inventory", "inventory-reverted", message, text, warning=True))
    if not layout_of(cluster).supports("up"):
        return [
            replace(problem, hint="update it, if the cluster has not changed", warning=True) for problem in problems
        ]
    return problems


def compare(summary: Summary, history: History, facts: Mapping[str, Facts], ignored: Collection[str]) -> Comparison:
    """Compare an inventory with the history. A node that the API does not have, if `facts` shows it, is not lacking."""
    now, past = history.current, history.generations
    names = [name for name in differing(summary.hosts, now.hosts) if name not in ignored]
    view = api_view(facts)
    nodes = {*now.unrestored, *(node.name for node in view.nodes)} if view else {*names}
    absent = {name: now.hosts[name] for name in names if name not in summary.hosts}
    lacking = {name: member for name, member in absent.items() if name in nodes or not _is_node(member)}
    removed = [name for name in names if name not in now.hosts and _was_removed(history, name, summary.hosts[name])]
    edited = [name for name in names if name not in absent and name not in removed]
    is_earlier = all(
        n in now.hosts and any(generation.hosts.get(n) == summary.hosts[n] for generation in past) for n in edited
    )
    unshared = tuple(f"hosts.{name}." for name in summary.hosts.keys() ^ now.hosts.keys())
    keys = [key for key in differing(summary.settings, now.settings) if not key.startswith(unshared)]
    settings = [
        key for key in keys if any(generation.settings.get(key, "") == summary.settings.get(key) for generation in past)
    ]
    is_stopped = history.has_failed or any(operation.kind == Kind.UP for operation in unfinished_operations(facts))
    if is_stopped:  # going back is the repair
        settings = [
            key for key in settings if not any(f"{failed}.".startswith(f"{key}.") for failed in history.pending)
        ]
    return Comparison(lacking, removed, edited if is_earlier else (), settings)


def _is_node(member: RecordedHost) -> bool:
    return not member.roles or Role.WORKER in member.roles or Role.CONTROL_PLANE in member.roles


def _was_removed(history: History, name: str, listed: RecordedHost) -> bool:
    """Whether `node remove` took out this very host. With a new address or new roles, it is listed on purpose."""
    change = history.last_change_of(name)
    former = change.hosts[name] if change and name in change.removed else None
    return former is not None and (
        not (former.address and former.roles)
        or listed in (generation.hosts.get(name) for generation in history.generations)
    )


def _lacking(
    cluster: Cluster, history: History, hosts: Mapping[str, RecordedHost], request: Request, recover: str
) -> Iterator[Problem]:
    """Yield the lacking hosts. One that every known inventory had was deleted on purpose, as for a dead host."""
    kind, is_whole_up = request.kind, request.kind == Kind.UP and not request.hosts
    has_firewall = any(settings.host.firewall == "manage" for settings in cluster.all_settings)
    origins: dict[str, str] = {}
    for change in history.generations:
        origins |= {name: f"added {change.origin}" for name, former in change.hosts.items() if former is None}
    listed = "".join(f" in the inventory applied {generation.origin}" for generation in history.generations[:1])
    for origin, names in grouped(hosts, lambda name: origins.get(name, f"listed{listed}")).items():
        is_newer = names[0] in origins or not history.serial
        is_needed = is_whole_up or any(hosts[name].roles != (Role.WORKER,) and name in origins for name in names)
        harms = kind in _NEED_ALL_HOSTS or (kind in _CONFIGURING and (has_firewall or (is_newer and is_needed)))
        entries = named(f"`{_entry(name, hosts[name])}`" for name in names)
        gone = Advice("if lost permanently: {}; ", ("node", "remove", *names, "--gone"))
        if recover:  # the removal may be refused with this inventory
            gone = Advice(f"after that, {gone}")
        hint = (
            recover + f"add {entries} to `hosts`; " + ("" if names[0] in history.current.unrestored else gone) + _REVERT
        )
        yield Problem.of(
            "inventory", "inventory-lacks-host", f"lacks {named(names)}, {origin}", hint, warning=not harms
        )


def _origin(history: History, host: str) -> str:
    return change.origin if (change := history.last_change_of(host)) else ""


def _entry(name: str, member: RecordedHost) -> str:
    return f"{name}: {{address: {member.address}, roles: [{', '.join(member.roles) or '...'}]}}"


def _recover_advice(cluster: Cluster, facts: Mapping[str, Facts], comparison: Comparison) -> str:
    """Return the beginning of a hint, with the command that fetches a better copy; empty if no host has one."""
    for name in newest_first(facts):
        copy = summarize_copy(facts[name])
        if copy and copy.hosts.keys() >= comparison.lacking.keys() and copy.hosts.keys().isdisjoint(comparison.removed):
            return Advice("{} replaces it with the hosts' copy; or ", recover_command(cluster.host(name)))
    return ""


def recover_command(host: Host) -> Command:
    """Return the `inventory recover` command for a host, with the inventory's way to log in."""
    ssh, password = host.ssh, host.ssh.sudo_password
    options = {
        "--ssh-key": ssh.identity_file,
        "--config-file": ssh.config_file,
        "--known-hosts": ssh.known_hosts,
        "--jump": ",".join(ssh.jump),
        "--sudo": ssh.user != "root" and ssh.sudo != Sudo.NOPASSWD and ssh.sudo,
        "--sudo-password-file": password and password.kind == PasswordKind.FILE and password.name,
    }
    words = (str(word) for option in options.items() if option[1] for word in option)
    destination = f"{ssh.user}@{host.ssh_address or host.address}:{ssh.port}".removeprefix("root@").removesuffix(":22")
    return ("inventory", "recover", destination, *words, "--overwrite")
