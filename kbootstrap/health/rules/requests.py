"""Report what the API fails to do, with the evidence, whether or not another rule knows the cause.

A policy's denial is no failure: the cluster does what it was told to.
"""

import re
import shlex
from collections.abc import Iterator

from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.node import kubelet
from kbootstrap.errors import Problem
from kbootstrap.facts.kubernetes.admission import Admission
from kbootstrap.facts.kubernetes.leases import LeaseAge
from kbootstrap.grouping import grouped, named
from kbootstrap.health.advice import MAX_EVIDENCE, guess, unknown, with_reason
from kbootstrap.health.rules.foreign import log_of
from kbootstrap.health.rules.in_effect import suspect_filters
from kbootstrap.health.status.outcomes import Outcomes
from kbootstrap.health.status.status import Status
from kbootstrap.health.status.units import LEASE_NAMES
from kbootstrap.model.reference.ports import KUBELET
from kbootstrap.model.sections.settings import Settings
from kbootstrap.pki import paths

WRITES_FAIL = "writes fail"

_UNDECRYPTABLE = re.compile(r'unable to transform key \\?"(/registry/[^"\\]+)')
_REFUSED = re.compile(r"x509|tls:|Forbidden|Unauthorized|provide credentials|HTTP 40[13]|Authorization error")


def failed_writes(status: Status, _: Settings) -> Iterator[Problem]:
    """Report apiservers that fail on a write or a new pod, and ready ones that do not say."""
    if (outcomes := status.outcomes) is None:
        return
    yield from admission_failures(outcomes)
    if silent := [
        host
        for host in status.units.ready_apiservers
        if None in (outcomes.writes[host], outcomes.pods[host], outcomes.secrets[host])
    ]:
        what = f"whether requests succeed: a dry run or a list got no response on {named(silent)}"
        what = with_reason(what, outcomes.request_failure)
        yield unknown("API", what, f"on those hosts, look for slow webhooks in journalctl -u {kube_apiserver.UNIT}")
    elif status.api and None in (outcomes.leases, outcomes.stuck):
        what = with_reason("whether leases are renewed and pods start: it did not list them", outcomes.list_failure)
        yield unknown("API", what, "kubectl get leases -A")


def admission_failures(outcomes: Outcomes) -> Iterator[Problem]:
    """Report the dry runs that failed, once for each webhook or other error."""
    failed: dict[str, tuple[str, Admission]] = {}
    for what, responses in (("no pod can be created", outcomes.pods), (WRITES_FAIL, outcomes.writes)):
        failed |= {host: (what, response) for host, response in responses.items() if response and response.error}
    for webhook, hosts in grouped(failed, lambda host: failed[host][1].webhook).items():
        what, response = failed[hosts[0]]
        what += f" through {named(hosts)}" if len(hosts) < len(outcomes.writes) else ""
        what += f": {response.error.removeprefix('Internal error occurred: ')[:MAX_EVIDENCE]}"
        if webhook:
            yield Problem.of(f"webhook {webhook}", "webhook-failing", what, _webhook_advice(outcomes, webhook))
        else:
            yield Problem.of("API", "writes-failing", what, f"on {hosts[0]}: journalctl -u {kube_apiserver.UNIT} -n 50")


def _webhook_advice(outcomes: Outcomes, webhook: str) -> str:
    if (origin := outcomes.webhooks.get(webhook)) is None:
        return "find its configuration: kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations"
    name, copy = shlex.quote(origin.configuration), shlex.quote(f"{origin.configuration.partition('/')[2]}.yaml")
    return (
        f"repair {origin.backend}; if that is gone, or the webhook blocks its own pods, save and delete the webhook:"
        f" `kubectl get {name} -o yaml >{copy} && kubectl delete {name}`"
    )


def failed_reads(status: Status, _: Settings) -> Iterator[Problem]:
    """Report ready apiservers that cannot read the Secrets, or reach a kubelet that works."""
    if (outcomes := status.outcomes) is None:
        return
    if hosts := [host for host in status.units.ready_apiservers if outcomes.secrets[host]]:
        error = outcomes.secrets[hosts[0]] or ""
        what = f"Secrets cannot be listed through {named(hosts)}: {error[:MAX_EVIDENCE]}"
        advice = f"on {hosts[0]}: {log_of(status, kube_apiserver.UNIT)}"
        if key := _UNDECRYPTABLE.search(error):
            advice = (
                f"put its key back into the apiservers' {paths.ENCRYPTION_CONFIG.name}; if no backup has the key, the"
                f" Secret is lost, and on an etcd host `etcdctl del {shlex.quote(key[1])}` lets the others be listed"
            )
        yield Problem.of("API", "secrets-unreadable", what, advice)
    working = status.working_nodes
    errors = {
        host: failed
        for host in status.units.ready_apiservers
        if (failed := {node: why for node, why in outcomes.kubelets.get(host, {}).items() if why and node in working})
    }
    if errors:
        nodes, first = [*dict.fromkeys(node for failed in errors.values() for node in failed)], next(iter(errors))
        error = next(iter(errors[first].values()))
        what = f"logs and exec fail: the apiservers on {named(errors)} cannot reach the kubelets of {named(nodes)}"
        filters = suspect_filters(status, (*nodes, *errors))
        advice = guess(f"a firewall{filters}; allow TCP port {KUBELET} from the control plane to the nodes")
        if _REFUSED.search(error):
            advice = (
                f"the connection works, so correct what the error names; on {nodes[0]}: {log_of(status, kubelet.UNIT)}"
            )
        if "proxyconnect" in error or "proxy error" in error:
            advice = (
                f"on {named(errors)}: remove HTTPS_PROXY from the apiserver's environment, or add the nodes to"
                " NO_PROXY, and restart it; systemctl cat kube-apiserver shows where they are set"
            )
        where = nodes[0] if len(nodes) == 1 else "nodes"
        yield Problem.of(where, "kubelet-unreachable", f"{what}: {error[:MAX_EVIDENCE]}", advice)


def stale_leases(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report leaders and kubelets that run, but whose leases are not renewed."""
    if status.outcomes is None or (leases := status.outcomes.leases) is None:
        return
    denial = next((response.denial for response in status.outcomes.writes.values() if response), "")
    evidence = f"; a dry run of a Lease is denied: {denial[:MAX_EVIDENCE]}" if denial else ""
    webhook = "" if denial else status.outcomes.ignored_webhook
    evidence += f"; the apiserver waits for the webhook {webhook}, which fails" if webhook else ""
    for unit, name in LEASE_NAMES.items():
        lease = leases.leaders.get(name, None if status.layout.tool else LeaseAge(None, 0))
        flags = getattr(settings, name.replace("-", "_")).extra_args
        if lease and lease.is_stale and flags.get("leader-elect") != "false":
            advice = "correct or delete that policy" if denial else f"on a control-plane host: {log_of(status, unit)}"
            if webhook:
                advice = guess("that delays the renewals; " + _webhook_advice(status.outcomes, webhook))
            yield Problem.of(name, "leader-missing", f"has no leader: {_describe(lease)}{evidence}", advice)
    working = status.working_nodes
    stale = {name: age for name, age in leases.nodes.items() if age.is_stale and name in working}
    if stale:
        first = next(iter(stale))
        what = f"Ready may be outdated for {named(stale)}: {_describe(stale[first])}"
        where = first if len(stale) == 1 else "nodes"
        yield Problem.of(where, "node-lease-stale", what, f"on {first}: journalctl -u {kubelet.UNIT} -n 50")


def _describe(lease: LeaseAge) -> str:
    return "the lease was never taken" if lease.seconds is None else f"the lease is {lease.seconds:.0f} s old"
