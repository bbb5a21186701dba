"""kubelet: on every control-plane host and worker."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.binaries import KUBELET
from kbootstrap.components.certificates import certificate, key_pair, kubeconfig, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.credentials import unpack, unpacked, unpacker
from kbootstrap.components.failover import LEASE_KEY, node_timing
from kbootstrap.components.flag_files import flag_files
from kbootstrap.components.node.containerd import SOCKET, START_SECONDS
from kbootstrap.components.node.containerd import UNIT as CONTAINERD_UNIT
from kbootstrap.components.node.name_servers import POD_RESOLV_CONF, name_servers
from kbootstrap.components.node.pod_networks import pod_network_of
from kbootstrap.components.node.pods import KUBELET_UNIT
from kbootstrap.components.node.reservations import cpu_weight, reservations
from kbootstrap.components.objects import deep_merge, yaml_file
from kbootstrap.components.service import HTTP2_PING, NODE_OOM_SCORE, PRIVATE, Service, flags, unit_path
from kbootstrap.components.tls import TLS_CIPHERS, TLS_MIN_VERSION
from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.tokens import PodTokens, pods_signed_by
from kbootstrap.facts.system.paths import PathState
from kbootstrap.model.cluster import Host, Role, Taint
from kbootstrap.model.reference import ports
from kbootstrap.model.sections.host_files import STATIC_POD_DIRECTORY
from kbootstrap.model.values.families import comma_list
from kbootstrap.pki import paths
from kbootstrap.pki.replacement import replaced_ids
from kbootstrap.pki.rotation_record import Key, RotationRecord, Stage
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.file import Absent, Directory, File
from kbootstrap.steps.step import Change, Paths, Step, Undo
from kbootstrap.steps.unit import Unit

UNIT = KUBELET_UNIT
PORT = ports.KUBELET
"""The port of the kubelet API."""
DIRECTORY = PurePosixPath("/var/lib/kubelet")
POD_TOKENS = PodTokens(DIRECTORY / "pods")
CONFIG = DIRECTORY / "config.yaml"
SERVING = DIRECTORY / "pki/kubelet"
KUBECONFIG = paths.KUBERNETES / "kubelet.conf"

CONTROL_PLANE_TAINT = Taint("node-role.kubernetes.io/control-plane", "", "NoSchedule")

POD_PIDS = 4096
"""Confines a fork bomb to its pod (CIS 4.2.13). Also OpenShift's default."""
WATCHDOG_SECONDS = 120
"""For a stuck sync loop. It is long, because systemd cannot tell a hang from a starved host."""
SHUTDOWN_SECONDS = 30
SHUTDOWN_CRITICAL_SECONDS = 10
"""Part of the shutdown grace period reserved for critical pods, as in the kubelet documentation's example."""


_CHECKPOINTS = {"cpuManagerPolicy": "cpu_manager_state", "memoryManagerPolicy": "memory_manager_state"}
"""Of the CPU and memory managers, by key. The kubelet exits if one is from another policy."""


def kubelet(ctx: HostContext) -> list[Step]:
    """Install the kubelet with certificates issued by kbootstrap. Its binary is delivered by `node_binaries`.

    Healthy when `curl http://127.0.0.1:10248/healthz` on the host returns ok and the node is Ready.
    """
    host = ctx.host
    return [
        KUBELET.activate(ctx),
        Directory(DIRECTORY, 0o700),
        Directory(SERVING.parent, 0o700),
        Directory(STATIC_POD_DIRECTORY),
        serving_certificate(ctx),
        kubeconfig(ctx, KUBECONFIG, nearest_api(ctx), f"system:node:{host.name}", ("system:nodes",)),
        unpacker(),
        *name_servers(ctx),
        *cpu_weight(ctx),
        *outdated_checkpoints(CONFIG, ctx.settings.kubelet.config),
        File(CONFIG, yaml_file(deep_merge(_config(ctx), ctx.settings.kubelet.config)), 0o600),
        *pod_network_of(ctx.cluster).before_kubelet(ctx),
        *_service(ctx),
    ]


def serving_certificate(ctx: HostContext) -> Step:
    """Return the step that issues the certificate of the kubelet's API."""
    name, addresses = ctx.host.name, ctx.cluster.node_addresses(ctx.host)
    spec = CertificateSpec(f"system:node:{name}", ("system:nodes",), names=(name,), addresses=addresses, server=True)
    return certificate(ctx, SERVING, ctx.pki.kubernetes, spec)


def taints(host: Host) -> tuple[Taint, ...]:
    """The taints of a node: the inventory's, plus the control-plane taint if the host is not also a worker."""
    own = () if Role.WORKER in host.roles or not host.is_control_plane else (CONTROL_PLANE_TAINT,)
    return (*own, *(taint for taint in host.taints if taint not in own))


def _service(ctx: HostContext) -> list[Step]:
    host, settings = ctx.host, ctx.settings
    node_ip = comma_list(ctx.cluster.node_addresses(host))
    own = {"config": CONFIG, "kubeconfig": unpacked(KUBECONFIG), "hostname-override": host.name, "node-ip": node_ip}
    service = Service(
        description="Kubernetes node agent",
        documentation="https://kubernetes.io/docs/reference/command-line-tools-reference/kubelet/",
        command=(str(KUBELET.path()), *flags(own, settings.kubelet.extra_args)),
        limit_nofile=settings.systemd.limit_nofile,
        type="notify",
        after=(CONTAINERD_UNIT,),
        environment=HTTP2_PING,
        start_seconds=START_SECONDS,
        before_start=(f"+{unpack(KUBECONFIG)}",),
        oom_score=NODE_OOM_SCORE,
        mode=PRIVATE,
        # Volume mounts and their helpers must survive a kubelet restart (as in the upstream packages).
        options={
            "KillMode": "process",
            "CPUAccounting": "true",
            "MemoryAccounting": "true",
            "WatchdogSec": str(round(WATCHDOG_SECONDS * settings.timeouts.of_daemons)),
        },
    )
    inputs = (*KUBELET.inputs(ctx), CONFIG, KUBECONFIG, paths.CA_CERTIFICATE, *key_pair(SERVING))
    files = flag_files(ctx, "kubelet")
    unit = Unit(UNIT, (unit_path(UNIT), *inputs, *files.paths))
    return files.around([service.file(UNIT), refreshing_tokens(unit, POD_TOKENS, ctx.pki.rotation)])


def _config(ctx: HostContext) -> dict[str, Any]:
    cluster, reserved = ctx.cluster, reservations(ctx)
    timing = node_timing(cluster) if ctx.fast_failover else None
    return {
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "authentication": {
            "anonymous": {"enabled": False},
            "webhook": {"enabled": True},
            "x509": {"clientCAFile": str(paths.CA_CERTIFICATE)},
        },
        "authorization": {"mode": "Webhook"},
        "readOnlyPort": 0,
        "tlsCertFile": str(SERVING.with_suffix(".crt")),
        "tlsPrivateKeyFile": str(SERVING.with_suffix(".key")),
        "tlsMinVersion": TLS_MIN_VERSION,
        "tlsCipherSuites": list(TLS_CIPHERS),
        "containerRuntimeEndpoint": f"unix://{SOCKET}",
        "staticPodPath": str(STATIC_POD_DIRECTORY),
        "cgroupDriver": "systemd",
        "clusterDNS": [str(cluster.dns_addresses[0])],
        "clusterDomain": cluster.settings.network.domain,
        "resolvConf": str(POD_RESOLV_CONF),
        "failSwapOn": ctx.settings.host.swap != "allow",
        "podPidsLimit": POD_PIDS,
        "seccompDefault": True,
        "shutdownGracePeriod": f"{SHUTDOWN_SECONDS}s",
        "shutdownGracePeriodCriticalPods": f"{SHUTDOWN_CRITICAL_SECONDS}s",
        "registerWithTaints": [_taint(taint) for taint in taints(ctx.host)],
        **({"systemReserved": reserved} if reserved else {}),
        **({LEASE_KEY: timing.lease_seconds} if timing else {}),
    }


def _taint(taint: Taint) -> dict[str, str]:
    return {"key": taint.key, **({"value": taint.value} if taint.value else {}), "effect": taint.effect}


def refreshing_tokens(kubelet: Unit, tokens: PodTokens, rotation: RotationRecord) -> Unit:
    """Return the step of the kubelet's unit. Once the apiservers sign with a new key, it also replaces old tokens."""
    pair = rotation.pairs.get(Key.SERVICE_ACCOUNT)
    if pair is None or rotation.stage != Stage.SWITCH:
        return kubelet
    return _TokenRefresh(kubelet.name, kubelet.inputs, tokens=tokens, old_keys=tuple(replaced_ids(pair)))


@dataclass(frozen=True, slots=True, kw_only=True)
class _TokenRefresh(Unit):
    """A kubelet that restarts while pods have old tokens. It caches them in memory only, so it requests new ones."""

    tokens: PodTokens
    old_keys: tuple[str, ...]

    def needs(self) -> Sequence[Fact[Any]]:
        return (*Unit.needs(self), self.tokens)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        stale = ("pods have tokens from the old key",) if pods_signed_by(facts[self.tokens], self.old_keys) else ()
        return Unit.diff(replace(self, faults=(*self.faults, *stale)), facts, touched)


def outdated_checkpoints(config: PurePosixPath, wanted: Mapping[str, Any]) -> list[Step]:
    """Return the steps that remove the checkpoints whose policy changes. They precede the write of `config`."""
    return [
        OutdatedCheckpoint(config.with_name(name), config, key, str(wanted.get(key) or "none").lower())
        for key, name in _CHECKPOINTS.items()
    ]


@dataclass(frozen=True, slots=True)
class OutdatedCheckpoint:
    """A checkpoint to remove when `key` in the file `config` is about to become `policy`."""

    checkpoint: PurePosixPath
    config: PurePosixPath
    key: str
    policy: str

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.checkpoint), PathState(self.config))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        # The configuration must change too: a flag or a drop-in may have set the checkpoint's policy.
        in_use = (_policy(facts, self.checkpoint, "policyName"), _policy(facts, self.config, self.key))
        change = None if self.policy in in_use else Absent(self.checkpoint).diff(facts, touched)
        return change and replace(change, undo=Undo(script=change.script))  # by then, it is of the new policy


def _policy(facts: Facts, path: PurePosixPath, key: str) -> str:
    """Return the value of a key in a JSON or YAML file, in lowercase, or the default policy."""
    found = re.search(rf"""{key}"?: *["']?(\w+)""", facts[PathState(path)].content.decode(errors="replace"))
    return found[1].lower() if found else "none"
