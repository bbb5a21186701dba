"""kubectl on the control-plane hosts, with an administrator's kubeconfig that only root can read."""

from kbootstrap.components.binaries import KUBECTL, LOCAL_BIN
from kbootstrap.components.certificates import kubeconfig, local_apiserver
from kbootstrap.components.cluster.manifests import DIRECTORY as ADDONS
from kbootstrap.components.context import HostContext
from kbootstrap.components.wrapper import wrapper
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.model.cluster import has_proxy
from kbootstrap.steps.file import Directory
from kbootstrap.steps.step import Step

KUBECTL_COMMAND = LOCAL_BIN / KUBECTL.path().name
ADMIN_USER = "kubernetes-admin"
ADMIN_GROUP = "system:masters"
"""The apiserver's built-in superuser group, which works regardless of RBAC objects."""


def admin(ctx: HostContext) -> list[Step]:
    """Install kubectl and an admin kubeconfig that uses the host's own proxy, and so any healthy apiserver.

    Healthy when `kubectl get --raw /readyz` on the host returns ok.
    """
    port = ctx.cluster.settings.endpoint.port
    server = f"127.0.0.1:{port}" if has_proxy(ctx.cluster, ctx.host) else local_apiserver(ctx)
    return [
        KUBECTL.activate(ctx),
        kubeconfig(ctx, ADMIN_CONF, server, ADMIN_USER, (ADMIN_GROUP,)),
        Directory(ADDONS),
        wrapper(KUBECTL.path(), {"KUBECONFIG": str(ADMIN_CONF)}),
    ]
