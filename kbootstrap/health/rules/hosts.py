"""Diagnose hosts: whether they can be read, and their files and data path."""

from collections.abc import Iterator
from dataclasses import replace
from operator import attrgetter

from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.system.python import NO_PYTHON, REINSTALL
from kbootstrap.grouping import grouped, named
from kbootstrap.health.advice import RESTORE_DRIFT
from kbootstrap.health.rules.endpoint import vrrp_fault
from kbootstrap.health.rules.etcd import is_full, lost_hosts_advice
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings


def broken_hosts(status: Status, _: Settings) -> Iterator[Problem]:
    """Report faults that break a host now or at the next restart, even though its units are running."""
    stopped = grouped(status.units.stopped, attrgetter("host"))
    for host, runtime in status.host_runtimes.items():
        yield from (replace(fault, where=host) for fault in runtime.faults)
        is_bare = any(service.state == "not installed" for service in stopped.get(host, ()))
        if runtime.bad_credentials and not is_bare:
            what = f"missing or unreadable: {named(runtime.bad_credentials)}"
            yield Problem.of(host, "credentials-missing", what, Advice("{} restores them", "up"))
        if runtime.lacks_python:
            what = f"{NO_PYTHON}: without the agent, failed apiservers and hung daemons are noticed late or never"
            advice = Advice(f"{{}} installs a missing package; if it is installed, {REINSTALL}", "up")
            yield Problem.of(host, "python-unusable", what, advice)
        if runtime.vrrp and "FAULT" in runtime.vrrp.states.values():
            yield vrrp_fault(status, host, runtime.vrrp.failing_scripts)
        if runtime.disabled:
            names = ", ".join(unit.removesuffix(".service") for unit in runtime.disabled)
            yield Problem.of(
                host, "unit-disabled", f"would not start at boot: {names}", Advice("{} enables them", "up")
            )


def unfit_hosts(status: Status, _: Settings) -> Iterator[Problem]:
    """Report what `preflight` would find on the running hosts. etcd's rule for its own disk is the stricter one."""
    yield from status.hosts.clock_problems
    yield from status.foreign.disks if status.foreign else ()
    for host, runtime in status.host_runtimes.items():
        full = status.etcd.disks[host].mount if host in status.etcd.disks and is_full(status.etcd.disks[host]) else None
        for finding in runtime.findings:
            if not (finding.code == "disk-full" and finding.message.startswith(f"{full} ")):
                yield finding


def unmountable_at_boot(status: Status, _: Settings) -> Iterator[Problem]:
    """Report entries in /etc/fstab that would stop the next boot."""
    for host, runtime in status.host_runtimes.items():
        for target, source in runtime.missing_mounts.items():
            what = (
                f"its next boot would end in emergency mode: /etc/fstab needs {source} for {target}, which is missing"
            )
            yield Problem.of(
                host, "boot-mount-missing", what, "on the host: delete that entry, or add the option nofail"
            )


def drifted_files(status: Status, _: Settings) -> Iterator[Problem]:
    """Report managed files that have drifted. A daemon reads them at its next restart."""
    for host, runtime in status.host_runtimes.items() if status.runs.lock is None else ():
        paths = [f"{path} ({how})" for path, how in runtime.drifted.items() if path not in runtime.bad_credentials]
        if paths:
            what = f"files changed since the last `up`: {named(paths)}"
            yield Problem.of(
                host,
                "files-drifted",
                what,
                RESTORE_DRIFT,
            )


def in_maintenance(status: Status) -> Iterator[Problem]:
    for host, entry in status.hosts.maintenance.items():
        what = f"is in maintenance since {entry.since}, drained by {entry.who}"
        advice = entry.advice
        if host in status.hosts.unreachable:
            if_lost = Advice("; if it is lost permanently: {}", ("node", "replace", host))
            advice = "once it is reachable, " + advice + if_lost
        yield Problem.of(host, "host-drained", what, advice)


def unreachable_hosts(status: Status, _: Settings) -> Iterator[Problem]:
    yield from status.hosts.mismatches.values()
    if_lost = lost_hosts_advice(status)
    for host, unread in status.hosts.unreachable.items():
        if host not in status.hosts.mismatches:
            advice = f"{unread.hint}; if it is lost permanently: " + if_lost
            yield Problem.of(host, "host-unreachable", f"cannot be read: {unread.reason}", advice)
