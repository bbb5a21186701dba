"""Diagnose a cluster that another tool manages: its weak points, and advice that does not need `kbootstrap up`."""

from collections.abc import Iterator
from dataclasses import replace
from datetime import timedelta
from urllib.parse import urlsplit

from kbootstrap.components.control_plane import etcd
from kbootstrap.components.etcd import backup
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS
from kbootstrap.errors import Advice, Problem
from kbootstrap.grouping import grouped, named
from kbootstrap.health.advice import SHOW_DNS_ENDPOINTS
from kbootstrap.health.status.foreign import ForeignChecks, is_loopback
from kbootstrap.health.status.status import Status
from kbootstrap.hosts.gather import SSH_HINT
from kbootstrap.layouts.kubeadm import MANIFESTS
from kbootstrap.model.policy.membership import quorum
from kbootstrap.model.sections.settings import Settings

EXPIRY_WARNING = timedelta(days=90)
"""kubeadm renews certificates only in an upgrade or on request, so its users need more notice."""

_PODS = f"its manifest belongs in {MANIFESTS}; `crictl ps --all` and `crictl logs ID` show why it exits"
_ETCD = f"on the host: journalctl -u etcd; for a static pod, {_PODS}"
_HOSTS = "update `hosts` in the inventory; see kubectl get nodes -o wide"
_OF_EMPTY_ETCD = ("daemon-set", "dns-", "endpoint-", "node", "backup-failed", "backup-overdue", "recorder-")
"""The beginnings of the codes of problems that an emptied etcd member causes."""
_ADVICE = {
    "endpoint-down": "see the problems below: etcd first, then the apiservers; then check the load balancer",
    "dns-service-unreachable": (
        "kubectl -n kube-system get pods -o wide; read the log of this node's kube-proxy or its replacement"
    ),
}
"""Advice by code, in place of advice that names kbootstrap's own units."""
_WITHOUT_COMMANDS = {
    "host-unreachable": SSH_HINT,
    "dns-no-endpoints": SHOW_DNS_ENDPOINTS,
    "dns-not-resolving": "compare `network.domain` with kubectl -n kube-system get configmap coredns -o yaml",
    "dns-not-ready": "kubectl -n kube-system describe deployment,pods -l k8s-app=kube-dns",
    "etcd-quota": Advice("{}", "etcd defrag --compact"),
    **dict.fromkeys(("etcd-corrupt", "etcd-learner", "etcd-member-isolated"), _ETCD),
    **dict.fromkeys(("node-missing", "node-not-ready", "node-unknown"), _HOSTS),
}
"""Advice by code, in place of advice with a command that is not supported."""


def with_working_advice(problem: Problem, status: Status) -> Problem:
    """Return the problem with advice that works in the cluster's layout."""
    if not status.layout.tool:
        return problem
    if status.etcd.emptied and (problem.code or "").startswith(_OF_EMPTY_ETCD):
        return replace(problem, hint="etcd has lost data: repair that first")
    if problem.code in ("etcd-member-down", "etcd-former-cluster"):
        return replace(problem, hint=_member_advice(status, problem.where))
    if problem.code in _ADVICE:
        return replace(problem, hint=_ADVICE[problem.code])
    if all(status.layout.supports(command[0]) for command in problem.commands):
        return problem
    default = f"repair it with {status.layout.tool}, which manages this cluster"
    return replace(problem, hint=_WITHOUT_COMMANDS.get(problem.code or "", default))


def _member_advice(status: Status, host: str) -> str:
    if not status.etcd.has_quorum:
        return _ETCD
    if host in status.etcd.non_members:  # without a backup, a leader that came back empty looks the same
        only_copy = "If the API has lost objects, start it as it is: it may have the only copy"
        return f"the leader does not list its member. {only_copy}. Otherwise, {status.etcd.rejoin[host]}"
    return f"{_ETCD}. If its data is lost or damaged, {status.etcd.rejoin[host]}"


def unit_advice(status: Status, host: str, unit: str, own: str) -> str:
    """Return the advice for a stopped or unhealthy daemon: `own`, unless another tool manages it."""
    if not status.layout.tool:
        return own
    if unit in (backup.TIMER, backup.RECORDER):
        return Advice("{} installs and starts it", "backup run")
    if unit in CONTROL_PLANE_UNITS:
        return f"on the host: {_PODS}"
    if unit == etcd.UNIT:
        return _member_advice(status, host)
    name = unit.removesuffix(".service")
    return f"on the host: systemctl start {name}; journalctl -u {name} -n 50"


def log_of(status: Status, unit: str) -> str:
    """Return the commands that show a daemon's log on its host."""
    journal = f"journalctl -u {unit} -n 50"
    is_pod = status.layout.tool and unit in (*CONTROL_PLANE_UNITS, etcd.UNIT)
    return f"crictl ps --all, then crictl logs ID; for a unit, {journal}" if is_pod else journal


def unready_daemon_sets(status: Status, _: Settings) -> Iterator[Problem]:
    """Report DaemonSets in the hosts' network, such as kube-proxy, that lack pods."""
    if status.foreign is None:
        return
    if status.api and status.foreign.daemon_sets is None:
        what = "the API did not list them, so the state of the pod network is unknown"
        yield Problem.of("DaemonSets", "daemon-sets-unlisted", what, "kubectl get daemonsets --all-namespaces")
    for name, pods in (status.foreign.daemon_sets or {}).items():
        if pods.ready < pods.wanted:
            advice = f"kubectl -n {name.partition('/')[0]} get pods -o wide"
            yield Problem.of(
                f"DaemonSet {name}", "daemon-set-not-ready", f"{pods.ready} of {pods.wanted} pods are ready", advice
            )


def foreign_expiries(status: Status, checks: ForeignChecks) -> Iterator[Problem]:
    """Warn of certificates that the other tool must renew soon."""
    soon = {
        host: expiry for host, expiry in checks.expiries.items() if expiry.not_after - status.seen_at < EXPIRY_WARNING
    }
    if soon:
        first = min(soon.values(), key=lambda expiry: expiry.not_after)
        what = f"{first.path} is valid until {first.not_after:%Y-%m-%d}, and is not renewed by Kubernetes"
        advice = status.layout.renewal_advice(first.path) or ""
        yield Problem.of(f"certificates of {named(soon)}", "certificate-expiring", what, advice)


def _design_flaws(checks: ForeignChecks) -> Iterator[Problem]:
    """Warn of each broken rule for new clusters once, however many hosts or ports it applies to."""
    for same in grouped(checks.flaws, lambda flaw: flaw.hint or flaw.message).values():
        first = max(same, key=lambda flaw: flaw.fatal)
        what = first.message + (f" (and {len(same) - 1} more)" if same[1:] else "")
        advice = f"in the cluster first, then in the inventory: {first.hint or 'correct it'}"
        needed = "; it cannot be adopted otherwise" if first.fatal else ""
        yield Problem.of(".".join(map(str, first.location)), "design-flaw", what, advice + needed)


def foreign_design(status: Status, checks: ForeignChecks) -> Iterator[Problem]:
    """Warn of weak points in how the other tool has built the cluster."""
    members, add = len(status.etcd.members), f"add a member with {checks.tool}, then add its host to the inventory"
    if members % 2 == 0:
        what = f"{members} members tolerate the loss of {members - quorum(members)}, as {members - 1} would"
        yield Problem.of("etcd", "etcd-even-members", f"an even number of members: {what}", add)
    elif members == 1:
        yield Problem.of("etcd", "etcd-single-member", "it has one member", f"add two members with {checks.tool}")
    for url in sorted(url for url in checks.peer_urls if is_loopback(urlsplit(url).hostname)):
        advice = "give it the host's address, in its flags and with `etcdctl member update`"
        yield Problem.of("etcd", "etcd-peer-loopback", f"its peer URL is {url}, so no member can join", advice)
    for obstacle in checks.obstacles:
        yield Problem.of(
            obstacle.where, "restore-blocked", f"a restore would refuse: {obstacle.message}", obstacle.hint
        )
    yield from _design_flaws(checks)
    if host := checks.endpoint_host:
        advice = "put a load balancer in front of all apiservers, and point the kubelets and kubeconfigs to it"
        yield Problem.of(
            status.endpoint.address,
            "endpoint-single-host",
            f"the endpoint is one host: without {host}, the API is down",
            advice,
        )
    if checks.unencrypted:
        advice = f"give the apiservers an --encryption-provider-config with {checks.tool}"
        yield Problem.of(
            "Secrets", "secrets-unencrypted", f"they are stored unencrypted by {named(checks.unencrypted)}", advice
        )
    if status.api and (others := {node.version for node in status.api.nodes} - {status.version}):
        what = f"it has Kubernetes {status.version}, but nodes run {', '.join(sorted(others))}"
        yield Problem.of(
            "inventory",
            "version-mismatch",
            what,
            f"finish the upgrade with {checks.tool}, and update `cluster.kubernetes`",
        )
    if checks.in_adoption and not status.runs.unfinished:
        advice = Advice("{} continues it, and {} reverts it", "adopt", "adopt --undo")
        yield Problem.of(
            "adoption",
            "adoption-unfinished",
            f"it has begun on {named(checks.in_adoption)}, and is not finished",
            advice,
        )
