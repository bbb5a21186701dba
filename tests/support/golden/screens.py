"""What commands print, of a cluster whose hosts have long names: 30 characters."""

import re
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass, replace
from datetime import timedelta
from pathlib import Path
from typing import Any

from kbootstrap.agent.storage.names import LOCAL
from kbootstrap.artifacts.artifact import Artifact, ArtifactKind, ArtifactRef
from kbootstrap.artifacts.bundles.contents import BundleItem, BundleManifest
from kbootstrap.artifacts.store.cache import CachedFile
from kbootstrap.cli.commands import (
    access,
    artifacts,
    backup,
    bundle,
    certs,
    drill,
    etcd,
    history,
    lab,
    preflight,
    status,
    status_summary,
    up,
    upgrade,
)
from kbootstrap.cli.terminal.output import Output
from kbootstrap.cli.terminal.timing import Timings, _Span
from kbootstrap.drills.reports import terminal, trends
from kbootstrap.drills.results.history import Rates, histories
from kbootstrap.engine.plan import Plan, Task
from kbootstrap.errors import Problem
from kbootstrap.facts.installed.backups import BackupCheck, BackupCopy, BackupListing, LastRun
from kbootstrap.health.preflight.report import HostReport, PreflightReport
from kbootstrap.health.rules.diagnosis import diagnose
from kbootstrap.health.status.backups import summarize
from kbootstrap.health.status.certificates import Certificates
from kbootstrap.hosts.gather import ReadFailure
from kbootstrap.hosts.lost import lost_host_advice
from kbootstrap.lab.lab import HostStatus
from kbootstrap.model.versions import Version
from kbootstrap.operations.backup.operations import CopyCheck
from kbootstrap.operations.upgrade.upgrade import Rollout
from kbootstrap.planning.playbooks import builtin_playbook
from kbootstrap.planning.versions import UpgradePath, rollout_stages
from kbootstrap.records.access.store import Binding, Records
from kbootstrap.records.history import PastRun
from kbootstrap.shell import Script
from kbootstrap.steps.step import Change
from tests.support import preflight_facts, rollouts
from tests.support.access_world import EXAMPLE
from tests.support.drills.examples import suite
from tests.support.status.basic import CLUSTER, MEMBERS, amended, node
from tests.support.status.basic import NOW as STATUS_NOW
from tests.support.status.basic import status as cluster_status
from tests.support.status.certificates import OTHER_CA, SERVING, check_hosts, leaf

DOMAIN = "k8s-production.example.net"
NOW = STATUS_NOW
OLD, NEW = Version(1, 36, 4), Version(1, 37, 1)
_SHORT = re.compile(r"\b(cp|w)(\d)\b(?!\.)")


def long(value: Any) -> Any:
    """The same with the hosts' long names, wherever they are in it."""
    return reworded(value, lambda text: _SHORT.sub(rf"\1\2.{DOMAIN}", text))


def reworded(value: Any, word: Callable[[str], str]) -> Any:
    """The same with other texts."""

    def inner(one: Any) -> Any:
        return reworded(one, word)

    if type(value) is str:
        return word(value)
    if is_dataclass(value) and not isinstance(value, type):
        return replace(value, **{one.name: inner(getattr(value, one.name)) for one in fields(value) if one.init})
    if isinstance(value, Mapping):
        return {inner(key): inner(one) for key, one in value.items()}
    return type(value)(map(inner, value)) if type(value) in (tuple, list) else value


def _artifacts(console: Output) -> None:
    def stored(name: str, version: str, size: int, made_from: str, *, sound: bool = True) -> CachedFile:
        return CachedFile("", Artifact(ArtifactRef(name, version), name[0] * 64, size, Path("/none")), made_from, sound)

    kept = (
        stored("containerd", "2.2.0-rc.1", 43_210_987, "built from github.com/containerd/containerd/v2"),
        stored("kube-controller-manager", "1.36.4", 71_234_567, "downloaded from dl.k8s.io"),
        stored("kubelet", "1.36.4", 58_000_000, "downloaded from dl.k8s.io", sound=False),
    )
    artifacts.show(kept, console)


def _contents(console: Output) -> None:
    bundle.show_contents(_bundle("1.36.4"), console)


def _difference(console: Output) -> None:
    rows = [
        ("binary", "kubelet", "1.36.4", "1.37.1"),
        ("image", "traefik", "", "3.6.12"),
        ("package", "curl", "8.14", ""),
    ]
    bundle.show_difference(long(rows), console)


def _bundle(version: str) -> BundleManifest:
    def item(name: str, kind: ArtifactKind, number: str, size: int | None, licence: str) -> BundleItem:
        return BundleItem(
            path=name, name=name, kind=kind, version=number, sha256="0" * 64, size=1, packed=size, licence=licence
        )

    items = (
        item("kube-controller-manager", ArtifactKind.BINARY, version, 21_234_567, "Apache-2.0"),
        item("pause", ArtifactKind.IMAGE, "3.10.2", None, "Apache-2.0"),
        item("libgssapi-krb5-2", ArtifactKind.PACKAGE, "1.20.1-2+deb12u4", 134_000, "MIT, BSD-3-clause, ISC, Expat"),
    )
    return BundleManifest(
        made_by="kbootstrap 0.1.0",
        cluster="demo",
        kubernetes=(version,),
        arch="amd64",
        releases=("bookworm", "trixie"),
        items=items,
    )


def _backups(console: Output) -> None:
    good = BackupCopy(
        "demo-20261121T010000Z-cp1", "cp1", NOW - timedelta(hours=3), 40_321, 7, 9_096_000, 4_500_000, complete=True
    )
    proven = replace(good, id="demo-20261120T190000Z-cp1", created=NOW - timedelta(hours=9))
    proven = replace(proven, rehearsed=BackupCheck(True, "2026-11-20T20:00:00Z"))
    damaged = replace(good, verified=BackupCheck(False, "2026-11-21T03:30:00Z", "its digest is another"))
    failed = LastRun("2026-11-21T03:00:00Z", ok=False, id="", error="offsite: the credentials are refused")
    seen = {
        "cp1": BackupListing({LOCAL: (good, proven), "offsite": (good,)}, None),
        "cp2": BackupListing({LOCAL: (damaged,)}, failed),
    }
    backup.show(long(summarize(seen, None, [], NOW)), console)


def _verdicts(console: Output) -> None:
    copies = (
        CopyCheck("cp1", "demo-20261121T010000Z-cp1", ok=True),
        CopyCheck(
            "offsite", "demo-20261121T010000Z-cp1", ok=False, reason="its digest is another: 12ab instead of 34cd"
        ),
    )
    backup.show_copies(long(copies), console)


def _certificates(console: Output) -> None:
    foreign = {SERVING: leaf(OTHER_CA)}
    found = Certificates(check_hosts(foreign)[::6], {"w1": ReadFailure("no route to host", "look")})
    certs.show_certificates(long(found), console)


def _drill_history(console: Output) -> None:
    console.print(trends.terminal(histories(suite()), Rates(4)))


def _access_list(console: Output) -> None:
    records = (
        replace(EXAMPLE, user=long(EXAMPLE.user), issued_by=long(EXAMPLE.issued_by)),
        replace(EXAMPLE, id="2b3c4d5e", user="kubernetes-admin", groups=(), admin=True, revoked=EXAMPLE.issued),
        replace(EXAMPLE, id="3c4d5e6f", user="grace", groups=("system:masters",), revocable=False),
        replace(EXAMPLE, id="4d5e6f70", user="bob", groups=(), ca_key="2" * 64),
    )
    bindings = {record.id: Binding(record, record.needs_binding) for record in records}
    access.show(Records(records, {"cp1": records}, bindings, ("cp1",), frozenset({EXAMPLE.ca_key})), console)


def _history(console: Output) -> None:
    up = PastRun(
        "20261121-034641-ab12", "2026-11-21T03:46:41+00:00", "root@operations", "up", "ok", 650, 35.1, ""
    )  # fmt: skip
    failed = PastRun(
        "20261121-041500-cd34", "2026-11-21T04:15:00+00:00", "timer@operations", "drill run control-plane-power-off",
        "failed", 2, 301.7, "cp2: node-ready did not pass within 120 s:\nkubelet.service is stopped",
    )  # fmt: skip
    history.show(long((up, failed, replace(up, outcome="cut short"))), console)


def _lab(console: Output) -> None:
    first = HostStatus("cp1", "198.18.0.11", 22, ("control-plane", "etcd"), vm=False, on=True, ssh=True)
    second = replace(first, name="w1", address="198.18.0.121", roles=("worker",), vm=True, on=False, ssh=False)
    lab.show(long([first, second]), console)


def _plan(console: Output) -> None:
    path = "/etc/systemd/system/kube-apiserver.service.d/10-environment-of-the-proxy.conf"
    diff = f"--- {path}\n+++ {path}\n@@ -1 +1 @@\n-NO_PROXY=[::1]\n+NO_PROXY=[::1],{DOMAIN},198.18.0.0/15,10.96.0.0/12"
    task = Task("control-plane", long("cp1"), (Change(f"write {path}", Script("true"), "", diff=diff),), serving=True)
    up.show_plan(Plan(builtin_playbook("up"), (task,)), console, diffs=True)


def _preflight(console: Output) -> None:
    identity = preflight_facts.identity(preflight_facts.cluster().hosts[0])
    swap = ("swap is on, and the kubelet does not start", "swapoff --all, and take it out of /etc/fstab")
    clock = Problem.of("cp2", "clock-skew", "its clock is 4.2 s behind", "start chrony", warning=True)
    found = (
        HostReport("cp1", identity, ()),
        HostReport("cp2", identity, (Problem.of("cp2", "resources-swap", *swap), clock)),
        HostReport("cp3", identity, (Problem.of("cp3", "resources-swap", *swap),)),
        HostReport("w1", None, (Problem.of("w1", "access-failed", "no route to host", "is it on?"),)),
    )
    preflight.show(long(PreflightReport(found, 3.2)), console)


def _preflight_of_many(console: Output) -> None:
    identity = preflight_facts.identity(preflight_facts.cluster().hosts[0])
    swap = ("resources-swap", "swap is on, and the kubelet does not start", "swapoff --all")
    found = (HostReport(f"w{n}", identity, (Problem.of(f"w{n}", *swap),) if n > 900 else ()) for n in range(1, 1001))
    preflight.show(long(PreflightReport(tuple(found), 32.0)), console)


def _status(console: Output) -> None:
    found = long(cluster_status(unreachable=("cp3",)))
    status.show_status(found, console, long(suite()))
    status.show_problems(diagnose(found, CLUSTER.settings), console)


def _status_of_many(console: Output) -> None:
    """A thousand hosts, some of them unhealthy in every way."""
    found = cluster_status()
    workers = [f"w{number}" for number in range(1, 998)]
    gone = {name: ReadFailure("no route to host", "is it powered on?") for name in workers[100:112]}
    changed = {name: {"ready": "Unknown", "message": "Kubelet stopped posting node status."} for name in gone}
    changed |= {"w7": {"ready": "False", "message": "container runtime is down"}, "w8": {"schedulable": False}}
    names = [*MEMBERS, *workers]
    nodes = tuple(node(name, **changed.get(name, {})) for name in names if name != "w9")
    found = amended(
        found,
        hosts={"names": tuple(names), "unreachable": gone, "if_lost": lost_host_advice(CLUSTER, [*gone])},
        endpoint={"responded": tuple(name for name in names if name not in gone)},
        api={"nodes": nodes},
        nodes={"missing": ("w9",)},
    )
    found = long(found)
    status.show_status(found, console)
    status.show_problems(status_summary.merge_problems(diagnose(found, CLUSTER.settings), found.hosts.names), console)


def _etcd_status(console: Output) -> None:
    found = cluster_status()
    etcd.show_members(long(amended(found, etcd={"members": {**found.etcd.members, "cp3": None}})), 8 * 2**30, console)


def _timings(console: Output) -> None:
    spans = {
        "packages": _Span(0.1, 12.3, "cp1", 12.2, changes=31, hosts=5),
        "control-plane-nodes": _Span(12.4, 95.5, "cp3", 42.1, changes=650, hosts=3),
    }
    console.print(Timings(_spans=long(spans)).table())


def _upgrade(console: Output) -> None:
    cluster = long(rollouts.ctx(3, 2))
    there = rollouts.everywhere(cluster, OLD)
    book = builtin_playbook("upgrade")
    plan = Plan(book, rollouts.tasks_of(cluster, book, there, NEW))
    after = tuple(rollout_stages(there, rollouts.rollout(cluster, book, there, NEW), NEW))
    upgrade.show_rollout(Rollout(UpgradePath(OLD, NEW), plan, after), console)


SCREENS: Mapping[str, Callable[[Output], None]] = {
    "artifacts-list": _artifacts,
    "access-list": _access_list,
    "backup-list": _backups,
    "backup-verify": _verdicts,
    "bundle-diff": _difference,
    "bundle-show": _contents,
    "certs-check": _certificates,
    "drill-history": _drill_history,
    "drill-list": lambda console: drill.show_drills(preflight_facts.cluster(), console),
    "drill-run": lambda console: console.print(terminal.terminal(long(suite()))),
    "etcd-status": _etcd_status,
    "history": _history,
    "lab-status": _lab,
    "plan": _plan,
    "preflight": _preflight,
    "preflight-many": _preflight_of_many,
    "status": _status,
    "status-many": _status_of_many,
    "up": _timings,
    "upgrade-plan": _upgrade,
}
