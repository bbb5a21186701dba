"""Short-lived ServiceAccount tokens for pages with a login."""

from collections.abc import Sequence

from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.errors import Advice, CheckFailed, Unreachable
from kbootstrap.shell import sh
from kbootstrap.transport.connection import COMMAND_TIMEOUT, Connection
from kbootstrap.transport.timeouts import scale_assignment

TOKEN_MINUTES = 60


def create_token(control_planes: Sequence[Connection], namespace: str, account: str) -> str:
    """Request a token from the TokenRequest API, trying each host in turn. Raises CheckFailed.

    The token passes only through kubectl's standard output and is never stored.
    """
    command = kubectl(sh(t"--namespace={namespace} create token {account} --duration={TOKEN_MINUTES}m"))
    errors = []
    for host in control_planes:
        try:
            result = host.run_script(scale_assignment(host.scale) + command, timeout=COMMAND_TIMEOUT * host.scale)
        except Unreachable as error:
            errors.append(str(error))
            continue
        if result.ok:
            return result.text
        errors.append(f"{host.name}: {result.errors}")
    raise CheckFailed(
        f"cannot create a token for the ServiceAccount {namespace}/{account}",
        output="\n".join(errors) or "no control-plane host is reachable",
        hint=Advice("this page needs the Kubernetes API: run {}; {} recreates a missing account", "status", "up"),
    )
