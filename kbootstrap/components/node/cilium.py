"""Cilium on a node: how the node joins it, its faults, and its removal. Its chart is in addons/cilium."""

import json
from collections.abc import Iterator
from dataclasses import replace
from pathlib import PurePosixPath

from kbootstrap.checks.endpoints import CILIUM_CONFLIST, CILIUM_HEALTHY
from kbootstrap.components.binaries import CRICTL
from kbootstrap.components.node.cni_plugins import CNI_BIN
from kbootstrap.components.node.pods import CRICTL_TIMEOUT, KUBELET_UNIT
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api import NODES
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.kube.requests import KUBELET_CONF, change_script, merge_patch
from kbootstrap.shell import Script, sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.deletion import Pattern, delete_replaceable
from kbootstrap.steps.fault import Repair, RepairableProblem
from kbootstrap.transport.timeouts import scaled

NODE_LABEL = "kbootstrap.io/cni"
"""During a migration from flannel, only the nodes that have this label with the value `cilium` get an agent."""

LINKS = ("cilium_host", "cilium_net", "cilium_vxlan", "cilium_geneve", "lxc_health")
CHAINS = "CILIUM_"

START_SECONDS = 300
"""Timeout for an agent to pull its image and become healthy, before scaling."""

IS_INSTALLED = Succeeds(sh(t"[ -e {CILIUM_CONFLIST} ]"))

_PLUGIN = CNI_BIN / "cilium-cni"
_RUNTIME = PurePosixPath("/run/cilium")
_SYSCTLS = PurePosixPath("/etc/sysctl.d/99-zzz-override_cilium.conf")
_PINNED = sh(t"/sys/fs/bpf/cilium /sys/fs/bpf/tc/globals/cilium_*")

AWAIT_AGENT = sh(t"""\
deadline=$(( $(date +%s) + {scaled(START_SECONDS)} ))
until [ -e {CILIUM_CONFLIST} ] && [ -x {_PLUGIN} ] && {CILIUM_HEALTHY} >/dev/null 2>&1; do
  if [ "$(date +%s)" -ge "$deadline" ]; then
    echo "Cilium's agent did not become healthy: kubectl -n kube-system describe pods -l k8s-app=cilium" >&2; exit 1
  fi
  sleep 1
done""")

_RESTART_AGENT = Repair(
    "restart Cilium's agent",
    # A new sandbox also runs the init container that installs the plugin.
    sh(
        t"{CRICTL.path()} {CRICTL_TIMEOUT} pods --quiet --state=ready --label=k8s-app=cilium |"
        t" xargs --no-run-if-empty {CRICTL.path()} {CRICTL_TIMEOUT} stopp >/dev/null\n"
        t"! systemctl is-active --quiet {KUBELET_UNIT} || {{\n{AWAIT_AGENT}\n}}"
    ),
    KUBELET_UNIT,
)


def _while_healthy(test: Script) -> Succeeds:
    """Return a fact: whether `test` holds or the agent is unhealthy, in which case the kubelet restarts it."""
    return Succeeds(sh(t"{{ {test}; }} || ! {CILIUM_HEALTHY}"))


def _is_set(option: str, value: str | bool) -> Script:
    return sh(t"grep -qs {f'{json.dumps(option)}: {json.dumps(value)}'} {_RUNTIME}/state/agent-runtime-config.json")


def _masquerades(tool: str) -> Script:
    return sh(t"{{ {tool}-nft-save; {tool}-legacy-save; }} | grep -q 'A POSTROUTING.*{CHAINS}POST_nat'")


def _is_up(link: str) -> Script:
    return sh(t"ip link show up dev {link} | grep -q .")


# State that a healthy agent sets up when it starts, and does not restore within minutes.
_INVARIANTS = {
    _while_healthy(
        sh(t"[ -x {_PLUGIN} ] && [ -s {CILIUM_CONFLIST} ]")
    ): "Cilium's CNI plugin is missing: no pod can start",
    _while_healthy(
        sh(
            t"{_is_up('cilium_host')} && {{ ! {_is_set('RoutingMode', 'tunnel')}"
            t" || {_is_up('cilium_vxlan')} || {_is_up('cilium_geneve')}; }}"
        )
    ): "an interface of Cilium is missing or down: pods have no network",
    _while_healthy(_masquerades("iptables")): "Cilium's iptables rules are missing: pods have no egress",
    _while_healthy(
        sh(t"! {_is_set('EnableIPv6', value=True)} || {_masquerades('ip6tables')}")
    ): "Cilium's ip6tables rules are missing: pods have no IPv6 egress",
}

FACTS = tuple(_INVARIANTS)


def host_faults(facts: Facts) -> Iterator[RepairableProblem]:
    """Yield one fault for all that the agent's restart would restore."""
    if lost := [problem for invariant, problem in _INVARIANTS.items() if not facts[invariant]]:
        yield RepairableProblem("; ".join(lost), repair=_RESTART_AGENT)


def label_node(name: str) -> Script:
    """Shell with which a node labels itself to get an agent."""
    request = merge_patch(f"{NODES}/{name}", {"metadata": {"labels": {NODE_LABEL: "cilium"}}})
    return change_script(replace(request, kubeconfig=KUBELET_CONF))


_TRACES = sh(t"{_PINNED} {_RUNTIME} {CILIUM_CONFLIST} {_PLUGIN} {_SYSCTLS}")

REMOVE = Command(
    "remove Cilium's BPF programs, routing rules and files",
    sh(t"""\
for link in $(ls /sys/class/net); do
  for hook in ingress egress; do
    ! tc filter show dev "$link" $hook 2>/dev/null | grep -q ' cil_' || tc filter delete dev "$link" $hook
  done
done
for ip in 'ip -4' 'ip -6'; do
  for table in 2004 2005; do while $ip rule delete lookup $table 2>/dev/null; do :; done; done
  if $ip rule show priority 100 2>/dev/null | grep -q 'lookup local'; then
    $ip rule show priority 0 | grep -q 'lookup local' || $ip rule add priority 0 lookup local
    $ip rule delete priority 100 lookup local
  fi
done
while mountpoint -q {_RUNTIME}/cgroupv2; do umount {_RUNTIME}/cgroupv2; done
{delete_replaceable(Pattern(_TRACES))}"""),
    unless=sh(t'[ -z "$(ls -d {_TRACES})" ]'),
)
"""For a node without pods. Deleting the pinned links detaches their programs; before Linux 6.6, tc does."""
