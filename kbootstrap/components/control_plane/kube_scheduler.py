"""kube-scheduler: one on every control-plane host; the lease holder is active."""

from kbootstrap.components.binaries import SCHEDULER
from kbootstrap.components.certificates import kubeconfig, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.controllers import client_flags
from kbootstrap.components.control_plane.kube_apiserver import UNIT as APISERVER_UNIT
from kbootstrap.components.credentials import unpack, unpacked, unpacker
from kbootstrap.components.flag_files import flag_files
from kbootstrap.components.service import CRITICAL_POD_OOM_SCORE, HTTP2_PING, PRIVATE, STRICT_SANDBOX, Service, flags
from kbootstrap.components.tls import TLS_FLAGS
from kbootstrap.pki import paths
from kbootstrap.steps.step import Step

UNIT = "kube-scheduler.service"
KUBECONFIG = paths.KUBERNETES / "scheduler.conf"
USER = "system:kube-scheduler"


def kube_scheduler(ctx: HostContext) -> list[Step]:
    """Install the scheduler. It reaches the API the same way as the controller-manager.

    Healthy when `curl -k https://127.0.0.1:10259/healthz` on the host returns ok and the kube-system lease is renewed.
    """
    settings = ctx.cluster.settings
    arguments = flags(
        {
            **client_flags(unpacked(KUBECONFIG)),
            "client-ca-file": paths.CA_CERTIFICATE,
            "requestheader-client-ca-file": paths.FRONT_PROXY_CA_CERTIFICATE,
            **TLS_FLAGS,
            "profiling": False,
        },
        settings.kube_scheduler.extra_args,
    )
    service = Service(
        description="Kubernetes scheduler",
        documentation="https://kubernetes.io/docs/reference/command-line-tools-reference/kube-scheduler/",
        command=(str(SCHEDULER.path()), *arguments),
        limit_nofile=settings.systemd.limit_nofile,
        after=(APISERVER_UNIT,),
        environment=HTTP2_PING,
        before_start=(f"+{unpack(KUBECONFIG)}",),
        oom_score=CRITICAL_POD_OOM_SCORE,
        mode=PRIVATE,
        options=STRICT_SANDBOX,
    )
    inputs = (*SCHEDULER.inputs(ctx), KUBECONFIG, paths.CA_CERTIFICATE, paths.FRONT_PROXY_CA_CERTIFICATE)
    files = flag_files(ctx, "kube_scheduler")
    return [
        SCHEDULER.activate(ctx),
        kubeconfig(ctx, KUBECONFIG, nearest_api(ctx), USER),
        unpacker(),
        *files.around(service.steps(UNIT, *inputs, *files.paths)),
    ]
