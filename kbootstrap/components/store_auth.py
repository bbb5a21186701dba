"""The auth proxies of the add-ons that store metrics and logs: a vmauth in each pod asks for the credential.

A server listens on its pod's loopback, and its proxy on the same port of the pod's address. The servers' own password
check is no alternative: it reads only `Authorization`, which the API's proxy removes, and knows only one password.
"""

import hashlib
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import settings_of
from kbootstrap.pki.stores import PEER_NAME, accepted_credentials
from kbootstrap.render.renderer import macros

VIEWS = "tenant-views"
"""The add-on that reads the stores for tenants."""
IMAGE = "vmauth"

HEADER = "X-Kbootstrap-Authorization"
"""Accepted like `Authorization`, and passed on by the API's proxy."""
SECRET, SECRET_KEY = "credential", "token"
"""Where each store's namespace has the token for clients. Pods mount it as a volume with the Secret's name."""
ANNOTATION = "kbootstrap.io/credential"
"""Of a pod: a digest of the accepted credentials, so that a rollout's end shows that all pods have them."""


def enabled_stores(cluster: Cluster) -> list[str]:
    """Return the names of the inventory's add-ons that store metrics or logs."""
    return [name for name in ("monitoring", "logs") if settings_of(cluster.settings.addons, name) is not None]


def bearer(token: str) -> str:
    """Return the header's value for a token."""
    return f"Bearer {token}"


def mounted_token(pod_uid: str) -> PurePosixPath:
    """Return the file in which a node has the token for one of its pods, also while the API is down."""
    return PurePosixPath(f"/var/lib/kubelet/pods/{pod_uid}/volumes/kubernetes.io~secret/{SECRET}/{SECRET_KEY}")


def auth_macros(ctx: HostContext) -> object:
    """Return the macros with which an add-on's templates add auth proxies, and give their clients the credential."""
    accepted = accepted_credentials(ctx.pki)
    return macros(
        "addons/auth.yaml.j2",
        accepted=accepted,
        digest=hashlib.sha256(" ".join(one.token for one in accepted).encode()).hexdigest(),
        image=ctx.release.image_reference(IMAGE) if ctx.has_store_auth else None,
        header=HEADER,
        secret=SECRET,
        secret_key=SECRET_KEY,
        annotation_key=ANNOTATION,
        peer_name=PEER_NAME,
    )
