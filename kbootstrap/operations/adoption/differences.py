"""Compare a kubeadm cluster's configuration with the one that the plan of `up` would install."""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from fnmatch import fnmatchcase
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.components.cluster.manifests import Manifests
from kbootstrap.components.node import containerd, kube_proxy, kubelet
from kbootstrap.components.node.registries import CERTS, TOML
from kbootstrap.components.objects import deep_merge
from kbootstrap.components.service import ServiceFile, unit_path
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.fact import read_facts
from kbootstrap.grouping import grouped
from kbootstrap.layouts.comparison import ABSENT, differences, flatten, flatten_containerd
from kbootstrap.layouts.objects import Object
from kbootstrap.layouts.setup import ContainerdDump, Setup, parse_flags, toml_mapping, yaml_mapping
from kbootstrap.masking.data import mask_data
from kbootstrap.masking.text import mask_message
from kbootstrap.model.cluster import Host
from kbootstrap.operations.adoption.containerd import DROP_IN, to_toml
from kbootstrap.operations.adoption.coredns import parse_corefile
from kbootstrap.operations.adoption.findings import Findings
from kbootstrap.operations.adoption.flags import daemons_of
from kbootstrap.operations.adoption.translation import kubelet_config, proxy_config
from kbootstrap.planning.planner import PlanContext
from kbootstrap.steps.file import File
from kbootstrap.steps.host_files import AcquiredFile
from kbootstrap.steps.step import Step
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

Flat = Iterable[tuple[str, str]]
Files = Mapping[PurePosixPath, File]

_API_DEFAULTS = """
    progressDeadlineSeconds=600 revisionHistoryLimit=10 maxSurge=25% type=RollingUpdate restartPolicy=Always
    schedulerName=default-scheduler serviceAccount=coredns terminationGracePeriodSeconds=30 defaultMode=420 scheme=HTTP
    terminationMessagePath=/dev/termination-log terminationMessagePolicy=File periodSeconds=10 successThreshold=1
    failureThreshold=3 timeoutSeconds=1 protocol=TCP
""".split()  # noqa: SIM905 - shorter than a literal
"""What the API adds to a Deployment."""
_BOOKKEEPING = ("*.kbootstrap.io/*", "*.kubectl.kubernetes.io/*")


@dataclass(frozen=True, slots=True)
class Difference:
    """A setting of a daemon that the adoption changes. Secrets are masked; `hosts` is empty for an API object."""

    daemon: str
    setting: str
    before: str
    after: str
    hosts: tuple[str, ...]


def planned_differences(
    findings: Findings, planned: PlanContext, connections: Mapping[str, Connection], pending: Collection[str]
) -> list[Difference]:
    """Return what the turns of the `pending` hosts and the last step change. Raises PreflightFailed."""
    steps = {name: [step for phase in own.values() for step in phase] for name, own in planned.steps.items()}
    files = {name: _files(own) for name, own in steps.items()}
    nodes = {name: connections[name] for name in pending if findings.setups[name].sections.get("containerd-dump")}
    dumps = on_all(nodes, lambda name, connection: _planned_containerd(connection, files[name]))
    rows: list[tuple[str, tuple[str, str, str]]] = []
    for name, ctx in planned.contexts.items():
        pairs = [*_kube_proxy(findings, files[name])]
        if name in pending:
            pairs += _daemons(ctx.host, findings.setups[name], files[name])
            pairs += _containerd(findings.setups[name], files[name], dumps[name]) if dumps.get(name) else ()
        rows += ((name, row) for pair in pairs for row in _compare(*pair, ctx.host))
    for step in (step for own in steps.values() for step in own):
        if isinstance(step, Manifests) and step.name == "coredns":
            ours = {f"{obj['kind']}/{obj['metadata']['name']}": obj for obj in step.objects}
            rows += (("", row) for row in _compare(*_coredns(findings.objects.named, ours)))
    return [
        Difference(*key.partition(" ")[::2], before, after, tuple(name for name, _ in same if name))
        for (key, before, after), same in grouped(rows, lambda row: row[1]).items()
    ]


def _compare(before: Flat, after: Flat, host: Host | None = None) -> Iterator[tuple[str, str, str]]:
    """Yield the differences, with placeholders for the host's name and address so that hosts can be grouped."""

    def shown(key: str, value: str) -> str:
        for own, placeholder in ((host.name, "HOST"), (str(host.address), "ADDRESS")) if host else ():
            value = re.sub(rf"(^|(?<=://)){re.escape(own)}(?=$|[:,])", placeholder, value)
        name = "password" if re.search(r"\.(auth|headers?)\.", key) else re.split("[ .]", key)[-1]
        return value if value == ABSENT else str(mask_data({name: value})[name])

    for key, (old, new) in differences(dict(before), dict(after)).items():
        yield mask_message(key), shown(key, old), shown(key, new)


def _files(steps: Iterable[Step]) -> Files:
    unwrapped = (step.file if isinstance(step, AcquiredFile) else step for step in steps)
    return {step.path: step for step in unwrapped if isinstance(step, File)}


def _text(files: Files, path: PurePosixPath | str) -> str:
    file = files.get(PurePosixPath(path))
    return file.content.decode(errors="replace") if file else ""


def _arguments(files: Files, daemon: str) -> dict[str, list[str]]:
    unit = files.get(unit_path(f"{daemon}.service"))
    return parse_flags(unit.command) if isinstance(unit, ServiceFile) else {}


def _flags(daemon: str, arguments: Mapping[str, list[str]]) -> Flat:
    # etcd reads `initial-cluster*` only while it has no data.
    used = (name for name in arguments if not name.startswith("initial-cluster"))
    return [(f"{daemon} --{name}", " ".join(arguments[name]) or '""') for name in used]


def _daemons(host: Host, setup: Setup, files: Files) -> Iterator[tuple[Flat, Flat]]:
    for daemon in daemons_of(host):
        before = {name: [value] for name, value in setup.flags(daemon).items()} | setup.arguments(daemon)
        yield _flags(daemon, before), _flags(daemon, _arguments(files, daemon))
        unit, container = _text(files, unit_path(f"{daemon}.service")), setup.container(daemon)
        variables = (
            variable["name"] for variable in container.get("env") or () if not variable["name"].startswith("ETCD_")
        )
        of_pod = {
            "env": [name for name in variables if f"{name}=" not in unit],
            "resources": container.get("resources"),
            "hostAliases": setup.pod(daemon).get("spec", {}).get("hostAliases"),
        }
        yield flatten(daemon, of_pod), ()
    if host.is_node:
        configs = (setup.document("kubelet-config"), yaml_mapping(_text(files, kubelet.CONFIG)))
        yield flatten("kubelet", kubelet_config(configs[0])), flatten("kubelet", kubelet_config(configs[1]))
    if host.is_control_plane:
        flags, flag = setup.flags("kube-apiserver"), "authentication-config"
        former = setup.file("kube-apiserver", flags.get(flag, "")) or ""
        planned = _text(files, _arguments(files, "kube-apiserver").get(flag, [""])[-1])
        yield _anonymous(former, enabled=flags.get("anonymous-auth") != "false"), _anonymous(planned, enabled=True)


def _anonymous(authentication: str, *, enabled: bool) -> Flat:
    config = yaml_mapping(authentication).get("anonymous") or {"enabled": enabled}
    paths = " ".join(condition["path"] for condition in config.get("conditions") or ()) or "all that RBAC allows"
    return [("kube-apiserver anonymous paths", paths if config.get("enabled") else "none")]


def _kube_proxy(findings: Findings, files: Files) -> Iterator[tuple[Flat, Flat]]:
    if planned := _text(files, kube_proxy.CONFIG):
        former = findings.objects.data("kube-proxy").get("config.conf", "")
        yield flatten("kube-proxy", proxy_config(former)), flatten("kube-proxy", proxy_config(planned))
        container = findings.objects.container("DaemonSet/kube-proxy")
        arguments = parse_flags([*container.get("command", ()), *container.get("args", ())])
        yield _flags("kube-proxy", arguments), _flags("kube-proxy", _arguments(files, "kube-proxy"))


def _planned_containerd(connection: Connection, files: Files) -> dict[str, Any]:
    """Let a node's containerd complete the planned configuration with its defaults and the host's drop-ins."""
    if containerd.CONFIG not in files:
        return {}
    config = deep_merge(toml_mapping(_text(files, containerd.CONFIG)), toml_mapping(_text(files, DROP_IN)))
    fact = ContainerdDump(to_toml(config))
    if not (dump := read_facts(connection, (fact,))[fact]):
        raise PreflightFailed(
            f"containerd on {connection.name} rejects the planned configuration",
            hint=f"the files in {PurePosixPath(DROP_IN).parent} must be valid, and have `version = 3` or lower",
        )
    return dump


def _containerd(setup: Setup, files: Files, dump: Mapping[str, Any]) -> Iterator[tuple[Flat, Flat]]:
    before, after = dict(flatten_containerd(setup.containerd)), dict(flatten_containerd(dump))
    # The options of a shim have no defaults in a dump.
    yield [(key, value) for key, value in before.items() if key in after or value not in ("0", "false")], after.items()
    for path in (path for path in files if path.match(f"{CERTS}/*/{TOML}")):
        prefix, former = f"containerd {path.relative_to(CERTS)}", setup.file("containerd", path) or ""
        yield flatten(prefix, toml_mapping(former)), flatten(prefix, toml_mapping(_text(files, path)))


def _coredns(theirs: Mapping[str, Object], ours: Mapping[str, Object]) -> tuple[Flat, Flat]:
    """The Deployment is replaced. The Service is applied over kubeadm's, so its other fields stay."""

    def flat(objects: Mapping[str, Object]) -> Iterator[tuple[str, str]]:
        text = objects.get("ConfigMap/coredns", {}).get("data", {}).get("Corefile", "")
        for zone, server in parse_corefile(text).items():
            for plugin, directives in server.items():
                yield f"CoreDNS Corefile {zone} {plugin}", " ".join("; ".join(directives).split()) or "on"
        for name in ("Deployment/coredns", "Service/kube-dns"):
            for key, value in flatten(f"CoreDNS {name.partition('/')[0]}", objects.get(name, {}).get("spec")):
                is_implied = f"{key.rpartition('.')[2]}={value}" in _API_DEFAULTS or key.endswith(f".{value}.name")
                if not (is_implied or any(fnmatchcase(key, pattern) for pattern in _BOOKKEEPING)):
                    yield key.replace("template.spec.", ""), value

    after = dict(flat(ours))
    return [
        pair for pair in flat(theirs) if pair[0] in after or not pair[0].startswith("CoreDNS Service")
    ], after.items()
