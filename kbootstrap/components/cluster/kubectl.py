"""The kubectl command line that steps and facts use on a control-plane host."""

from kbootstrap.components.binaries import KUBECTL
from kbootstrap.facts.fact import scaled
from kbootstrap.facts.kubernetes.api import ADMIN_CONF

CACHE = "/var/cache/kbootstrap/kubectl"
"""kubectl's discovery cache, so that later calls need only one request."""

REQUEST_TIMEOUT = 10
"""The default timeout of a request, in seconds."""

ADMIN_KUBECTL = (str(KUBECTL.path()), f"--kubeconfig={ADMIN_CONF}", f"--cache-dir={CACHE}")

FIELD_MANAGER = "kbootstrap"


def kubectl(arguments: str, *, timeout: int = REQUEST_TIMEOUT) -> str:
    """Shell that runs kubectl as administrator. `timeout` is in seconds per request, before scaling."""
    return f"{' '.join(ADMIN_KUBECTL)} --request-timeout={scaled(timeout)}s {arguments}"
