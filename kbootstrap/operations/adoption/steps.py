"""The steps that hand a host from kubeadm to kbootstrap, and the script that hands it back."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace

from kbootstrap.components.binaries import CNI_PLUGINS, LOCAL_COMMANDS
from kbootstrap.components.certificates import key_pair
from kbootstrap.components.cluster.core_addons import kubeadm_proxy
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import authorization, etcd
from kbootstrap.components.etcd import etcd_tools
from kbootstrap.components.footprint import CONTROL_PLANE_UNITS
from kbootstrap.components.node import cni_plugins, containerd, kube_proxy, kubelet
from kbootstrap.components.node.registries import CERTS, RegistryFiles
from kbootstrap.components.service import UNIT_DIRECTORY, unit_path
from kbootstrap.engine.playbook import Phase, Playbook
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.units import STAMPS
from kbootstrap.layouts.kubeadm import FUNCTIONS, KUBELET_PKI, MANIFESTS, find_processes
from kbootstrap.layouts.setup import ADOPTION, ARCHIVE, KUBEADM_FLAGS, MASK, PRINT_SETUP, SAVED_SETUP, HostSetup
from kbootstrap.model.cluster import Host
from kbootstrap.operations.adoption.containerd import DROP_IN
from kbootstrap.operations.adoption.survey import DONE, SAVED_ETCD_KEY, apiserver_health
from kbootstrap.pki import paths
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.resources import plain_script
from kbootstrap.shell import Script, joined, sh
from kbootstrap.steps.command import Command, after_change
from kbootstrap.steps.deletion import FUNCTIONS as DELETION
from kbootstrap.steps.deletion import delete_replaceable
from kbootstrap.steps.effects import Keeps, Restarts
from kbootstrap.steps.file import File
from kbootstrap.steps.originals import BACKUP_SUFFIX
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit
from kbootstrap.transport.timeouts import scaled

FINAL = ADOPTION / "final"
"""Marks the beginning of the last step."""
IS_FINAL = Succeeds(sh(t"[ -e {FINAL} ] || [ -e {ARCHIVE / FINAL.name} ] || [ -e {unit_path(kube_proxy.UNIT)} ]"))
STOP_SECONDS = 120

_DROP_IN = UNIT_DIRECTORY / "kubelet.service.d/10-kubeadm.conf"
_CONTROL_PLANE = (*reversed(CONTROL_PLANE_UNITS), authorization.UNIT, etcd.UNIT)
_UNITS = (*_CONTROL_PLANE, containerd.UNIT, kubelet.UNIT)
_WRITTEN = (
    *map(unit_path, _UNITS),
    *(_DROP_IN, kubelet.CONFIG, containerd.CONFIG, containerd.CRICTL_CONFIG),
    DROP_IN,
    *cni_plugins.PATHS,
    *LOCAL_COMMANDS,
)
_REPLACED = (*_WRITTEN, *(f"{path}{BACKUP_SUFFIX}" for path in _WRITTEN))
"""The files outside of /etc/kubernetes that a host's turn writes."""
_FILES = ADOPTION / "files"
_ETCD_OWNER = ADOPTION / "etcd-owner"

CERTIFICATES = Playbook(name="adopt", phases=(Phase(phase="kubelet-certificates", hosts="node"),))
TURN = Playbook(
    name="adopt",
    phases=(
        Phase(phase="save"),
        Phase(phase="prepare", components=("pki", "host", "packages")),  # named, so that the planner fetches packages
        Phase(phase="configure"),
        Phase(phase="stop", hosts="control-plane"),
        Phase(phase="etcd", hosts="etcd", checks=("etcd-healthy",)),
        Phase(phase="apiserver", hosts="control-plane", checks=("apiserver-ready",)),
        Phase(phase="controllers", hosts="control-plane", checks=("controllers-healthy",)),
        Phase(phase="node", hosts="node", checks=("kubelet-healthy",)),
        Phase(phase="done"),
    ),
)
LAST_STEP = Playbook(
    name="adopt",
    phases=(
        Phase(phase="daemon-set", hosts="first-control-plane"),
        Phase(phase="kube-proxy", hosts="node", checks=("kubelet-healthy",)),
        Phase(phase="dns", hosts="first-control-plane", checks=("dns-ready",)),
        Phase(phase="archive"),
    ),
)


def adoption_steps(phase: Phase, ctx: HostContext) -> Sequence[Step]:
    """Return a host's steps in a phase of one of the three playbooks."""
    return _PHASES[phase.phase](ctx)


def _components(ctx: HostContext, *names: str) -> list[Step]:
    return [step for name in names for step in COMPONENTS[name].steps(ctx)]


def _kubelet_certificate(ctx: HostContext) -> list[Step]:
    """Replace the kubelet's self-signed serving certificate, which kbootstrap's apiservers would reject."""
    certificate, _ = key_pair(kubelet.SERVING)
    restart = after_change("restart the kubelet", sh(t"systemctl restart kubelet"), certificate, STAMPS / "adopted.crt")
    return [kubelet.serving_certificate(ctx), restart]


def _save(ctx: HostContext) -> list[Step]:
    """Copy what the turn replaces. The directory appears only when it is complete."""
    new = ADOPTION.with_suffix(".new")
    of_member = sh(t"""\
stat --format=%U:%G {etcd.DATA}/member >{new}/{_ETCD_OWNER.name}
(set +e; umask 077; {FUNCTIONS}cluster_key {paths.ETCD_CA_KEY} >{new}/{SAVED_ETCD_KEY.name}) || true""")
    script = sh(t"""\
rm -rf {new}; (umask 077; mkdir -p {new}/{_FILES.name})
(set +e; {PRINT_SETUP}) >{new}/{SAVED_SETUP.name} 2>/dev/null
{of_member if ctx.host.is_etcd else Script()}
cd / # elsewhere, `cp --archive --parents` of coreutils 9.1 fails
for path in $(find {paths.KUBERNETES} -mindepth 1 -maxdepth 1 ! -name tmp) {CERTS} {_REPLACED}; do
  [ ! -e "$path" ] || cp --archive --parents "$path" {new}/{_FILES.name}
done
sync --file-system {new}
mv {new} {ADOPTION}""")
    save = _quiet(f"copy kubeadm's files to {ADOPTION}", script, sh(t"[ -d {ADOPTION} ]"))
    kept = Keeps((paths.KUBERNETES,), "a copy of kubeadm's files, units and commands", _FILES)
    return [replace(save, effects=frozenset({kept}))]


def _binaries(ctx: HostContext) -> list[Step]:
    deliveries = {"control-plane-binaries": ctx.host.is_control_plane, "node-binaries": ctx.host.is_node}
    return _components(ctx, *filter(deliveries.get, deliveries))


def _control_plane(ctx: HostContext) -> list[Step]:
    daemons = ("kube-apiserver", "kube-controller-manager", "kube-scheduler") if ctx.host.is_control_plane else ()
    return [*(etcd.etcd(ctx) if ctx.host.is_etcd else ()), *_components(ctx, *daemons)]


def _configure(ctx: HostContext) -> list[Step]:
    """Write all files of the control plane while kubeadm's still serves, so that its outage is short."""
    files: list[Step] = [step for step in _control_plane(ctx) if not isinstance(step, Unit)]
    if not ctx.host.is_control_plane:
        return files
    # The new certificate for requests to kubelets needs its binding at once, whichever host is the first. A turn that
    # has stopped the apiserver is past that.
    others = frozenset(host.name for host in ctx.cluster.control_planes if host != ctx.host)
    first = replace(ctx, cluster=replace(ctx.cluster, away=others))
    rbac = _components(first, "rbac") if ctx.facts[apiserver_health(ctx.cluster, ctx.host)].ok else []
    return [*_components(ctx, "admin"), *rbac, *files]


def _units(ctx: HostContext, *names: str) -> list[Step]:
    return [step for step in _control_plane(ctx) if isinstance(step, Unit) and step.name in names]


def _stop_pods(*units: str) -> Command:
    """Delete the manifests of static pods, and wait until their processes have exited."""
    names = [unit.removesuffix(".service") for unit in units]
    manifests = [f"{MANIFESTS}/{name}.yaml" for name in names]
    finders = joined(map(find_processes, names), "; ")
    running = sh(
        t"{{ {finders}; }} 2>/dev/null | while read -r process; do cat $process/cgroup; done | grep -q kubepods"
    )
    script = sh(t"""{FUNCTIONS}
rm -f {manifests}
deadline=$(($(date +%s) + {scaled(STOP_SECONDS)}))
while {running}; do
  [ "$(date +%s)" -lt $deadline ] || {{ echo 'they do not stop; see: journalctl -u kubelet' >&2; exit 1; }}
  sleep 0.2
done""")
    return _quiet(
        f"stop the static pods {', '.join(names)}",
        script,
        sh(t"{FUNCTIONS}! ls {manifests} | grep -q . && ! {running}"),
    )


def _etcd(ctx: HostContext) -> list[Step]:
    """Stop the member's static pod or former unit, and start it on the same data and peer URL."""
    own = sh(t"chown -R {etcd.USER}:{etcd.USER} {etcd.DATA}")
    is_owned = sh(t'[ "$(stat --format=%U {etcd.DATA}/member)" = {etcd.USER} ] && [ -e {STAMPS / etcd.UNIT} ]')
    is_stopped = sh(t"[ -e {STAMPS / etcd.UNIT} ] || ! systemctl is-active --quiet {etcd.UNIT}")
    restarts = frozenset({Restarts(etcd.UNIT)})
    return [
        replace(_stop_pods(etcd.UNIT), effects=restarts),
        Command(f"stop the former {etcd.UNIT}", sh(t"systemctl stop {etcd.UNIT}"), unless=is_stopped, effects=restarts),
        Command(f"give {etcd.DATA} to the user {etcd.USER}", own, unless=is_owned),
        *_units(ctx, etcd.UNIT),
    ]


def _node(ctx: HostContext) -> list[Step]:
    """Replace containerd and the kubelet. Containers keep running."""
    empty = f"{MASK} in the kubeadm package.\n".encode()
    return [*_components(ctx, "containerd", "images"), File(_DROP_IN, empty), *_components(ctx, "kubelet")]


def _done(ctx: HostContext) -> list[Step]:
    """A dedicated etcd host no longer needs its standalone kubelet, unless that has other static pods."""
    setup = ctx.facts[HostSetup()]
    is_idle = not ctx.host.is_node and setup.container("etcd") and not setup.other_static_pods
    is_off = sh(t"! systemctl is-enabled kubelet && ! systemctl is-active kubelet")
    stop = Command("disable the standalone kubelet", sh(t"systemctl disable --quiet --now kubelet"), unless=is_off)
    return [*([stop] if is_idle else []), File(DONE, b"")]


def _delete_daemon_set(ctx: HostContext) -> list[Step]:
    mark = _quiet(
        "mark the beginning of the last step", sh(t"touch {FINAL}"), sh(t"[ -e {FINAL} ] || [ ! -d {ADOPTION} ]")
    )
    return [mark, *kubeadm_proxy(ctx, wait=True)]


def _archive(ctx: HostContext) -> list[Step]:
    """Move away kubeadm's credentials that nothing uses or renews any more."""
    rotated = sh(t"{KUBELET_PKI}/kubelet-client-* {KUBELET_PKI}/kubelet-server-*")
    unused = sh(t"{KUBEADM_FLAGS} {rotated} {paths.KUBERNETES}/super-admin.conf")
    unused += Script() if ctx.host.is_control_plane else sh(t" {paths.ETCD_CA_KEY}")
    script = sh(t"""\
for path in {unused}; do [ ! -e "$path" ] && [ ! -L "$path" ] || mv --backup=numbered "$path" {ADOPTION}; done
{delete_replaceable(etcd_tools.FALLBACK.current.parent, STAMPS / "adopted.crt", SAVED_ETCD_KEY)}
mv --backup=numbered --no-target-directory {ADOPTION} {ARCHIVE}""")
    kept = frozenset({Keeps((ADOPTION,), "kubeadm's files", ARCHIVE)})
    return [Command(f"move kubeadm's files to {ARCHIVE}", script, unless=sh(t"[ ! -d {ADOPTION} ]"), effects=kept)]


def _quiet(title: str, script: Script, unless: Script) -> Command:
    return Command(title, script, unless, shown=False)


_PHASES: Mapping[str, Callable[[HostContext], list[Step]]] = {
    "kubelet-certificates": _kubelet_certificate,
    "save": _save,
    "prepare": _binaries,
    "configure": _configure,
    "stop": lambda _ctx: [_stop_pods(*CONTROL_PLANE_UNITS)],
    "etcd": _etcd,
    "apiserver": lambda ctx: _units(ctx, authorization.UNIT, CONTROL_PLANE_UNITS[0]),
    "controllers": lambda ctx: _units(ctx, *CONTROL_PLANE_UNITS[1:]),
    "node": _node,
    "done": _done,
    "daemon-set": _delete_daemon_set,
    "kube-proxy": COMPONENTS["kube-proxy"].steps,
    "dns": lambda ctx: _components(ctx, "kubeadm-dns", "coredns"),
    "archive": _archive,
}


def undo_script(host: Host) -> Script:
    """Return the script that hands a host back to kubeadm, from any point of its turn. It can be run again."""
    undo = plain_script(
        __package__,
        "undo",
        adoption=ADOPTION,
        saved=_FILES,
        done_marker=DONE,
        written=(*_REPLACED, etcd.MEMBER_MARKER, CNI_PLUGINS.current, *(STAMPS / unit for unit in _UNITS)),
        unit_directory=UNIT_DIRECTORY,
        control_plane_units=_CONTROL_PLANE,
        manifests=MANIFESTS,
        registries=CERTS,
        backup_suffix=BACKUP_SUFFIX,
        etcd_unit=etcd.UNIT,
        etcd_data=etcd.DATA,
        etcd_owner=_ETCD_OWNER,
        is_node="yes" if host.is_node else None,
    )
    return sh(t"{DELETION}registry_files() {{\n{RegistryFiles().command}\n}}\n{undo}")
