"""containerd with runc: runs the pods' containers."""

import re
from pathlib import PurePosixPath

from kbootstrap.components.binaries import CONTAINERD, CRICTL, LOCAL_BIN, RUNC
from kbootstrap.components.context import HostContext
from kbootstrap.components.host import apparmor
from kbootstrap.components.node.cni_plugins import CNI_BIN, install_plugins
from kbootstrap.components.node.drop_ins import PATTERN, DropIns, TomlFile
from kbootstrap.components.node.registries import CERTS, registries
from kbootstrap.components.service import NODE_OOM_SCORE, Service, proxy_file
from kbootstrap.errors import Advice
from kbootstrap.facts.system.paths import MARK
from kbootstrap.render.renderer import render_file
from kbootstrap.shell import sh
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import Absent, Directory, File, Link
from kbootstrap.steps.originals import save_original
from kbootstrap.steps.step import Step

UNIT = "containerd.service"
START_SECONDS = 300
"""Start timeout of containerd and the kubelet. An emulated host took 72 s to start an apiserver, a similar binary."""
CONFIG = PurePosixPath("/etc/containerd/config.toml")
SOCKET = PurePosixPath("/run/containerd/containerd.sock")
PROXY = PurePosixPath("/etc/containerd/proxy.env")
CRICTL_CONFIG = PurePosixPath("/etc/crictl.yaml")
CNI_CONFIG = PurePosixPath("/etc/cni/net.d")
PATH = f"{CONTAINERD.current}:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""Where containerd looks up shims."""

_CRICTL_SETTINGS = f"runtime-endpoint: unix://{SOCKET}\nimage-endpoint: unix://{SOCKET}\n"
_LIST_OWN_CONFIG = sh(t"grep -lsF -e '{MARK}' -e {RUNC.path()} {CONFIG}")  # nvidia-ctk drops the comments
LIST_OWN_FILES = sh(
    t"{_LIST_OWN_CONFIG}; [ ! -L {CRICTL.current} ] ||"
    t" ! printf %s '{_CRICTL_SETTINGS}' | cmp -s - {CRICTL_CONFIG} || echo {CRICTL_CONFIG}"
)
"""Shell that prints the configuration files of containerd and crictl, if kbootstrap has written them."""

DAMAGED_DATABASE = re.compile(r"^(panic|fatal error):|bolt|meta(data)?\.db|invalid database|freelist|page \d+")
"""Matches the errors with which containerd exits when one of its databases is damaged, as after a power loss."""
RESET_ADVICE = Advice(
    "set its images and containers aside; on the host: `systemctl stop kubelet containerd &&"
    " cd /var/lib/containerd && mv io.containerd.* $(mktemp -d damaged.XXXX)`; then {}",
    "up",
)
DAMAGE_ADVICE = "if its database is damaged, as after a power loss, " + RESET_ADVICE


def containerd(ctx: HostContext) -> list[Step]:
    """Install the container runtime. Its binaries are delivered by `node_binaries`.

    A restart leaves containers running. Healthy when `crictl info` on the host reports RuntimeReady.
    """
    return [*_links(ctx), *install_plugins(ctx), *_config(ctx), *registries(ctx), _proxy(ctx), *_service(ctx)]


def _links(ctx: HostContext) -> list[Step]:
    return [
        *(binaries.activate(ctx) for binaries in (CONTAINERD, RUNC, CRICTL)),
        Link(LOCAL_BIN / "ctr", str(CONTAINERD.path("ctr")), may_be_taken=True),
        Link(LOCAL_BIN / "crictl", str(CRICTL.path()), may_be_taken=True),
    ]


def _config(ctx: HostContext) -> list[Step]:
    settings = ctx.settings.containerd
    config = render_file(
        "containerd/config.toml.j2",
        sandbox_image=ctx.release.image_reference("pause"),
        restrict_oom_score_adj=settings.restrict_oom_score_adj,
        systemd_cgroup=True,
        registries=CERTS,
        cni_binaries=CNI_BIN,
        cni_config=CNI_CONFIG,
        runc=RUNC.path(),
        runtimes=sorted(settings.runtimes.items()),
        default_runtime=settings.default_runtime if settings.default_runtime in settings.runtimes else None,
        imports=PATTERN if _drop_ins(ctx) else None,
    )
    return [
        Directory(CONFIG.parent),
        Directory(CNI_CONFIG.parent),
        Directory(CNI_CONFIG),
        Command(
            "move aside an existing containerd configuration",
            sh(t"{save_original(CONFIG)}rm {CONFIG}"),
            unless=sh(t"[ ! -e {CONFIG} ] || {_LIST_OWN_CONFIG}"),
        ),
        TomlFile(CONFIG, config),
        File(CRICTL_CONFIG, _CRICTL_SETTINGS.encode(), may_be_taken=True),
    ]


def _drop_ins(ctx: HostContext) -> tuple[PurePosixPath, ...]:
    """The drop-ins on the host, and those that this run adds."""
    planned = (path for path in map(PurePosixPath, ctx.settings.host.files) if path.match(PATTERN))
    return tuple(sorted({*ctx.facts.get(DropIns(), {}), *planned}))


def _proxy(ctx: HostContext) -> Step:
    """Write containerd's HTTP proxy variables, which CNI plugins inherit, to a private file."""
    return Absent(PROXY) if ctx.http_proxy is None else proxy_file(PROXY, ctx.http_proxy)


def _service(ctx: HostContext) -> list[Step]:
    service = Service(
        description="containerd container runtime",
        documentation="https://containerd.io",
        command=(str(CONTAINERD.path()), f"--config={CONFIG}"),
        limit_nofile=ctx.settings.systemd.limit_nofile,
        type="notify",
        environment={"PATH": PATH},
        # containerd looks for AppArmor's parser only once, so the unit changes where kbootstrap installs it.
        after=(apparmor.UNIT,) if apparmor.installs_apparmor(ctx.cluster, ctx.facts) else (),
        environment_file=PROXY if ctx.http_proxy else None,
        start_seconds=START_SECONDS,
        oom_score=NODE_OOM_SCORE,
        # Containers outlive containerd and manage their own cgroups (as in the upstream unit).
        options={"Delegate": "yes", "KillMode": "process", "LimitNPROC": "infinity", "TasksMax": "infinity"},
    )
    inputs = (*CONTAINERD.inputs(ctx), CONFIG, *([PROXY] if ctx.http_proxy else []), *_drop_ins(ctx))
    return service.steps(UNIT, *inputs)
