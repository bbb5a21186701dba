"""How a host sends metrics and logs to the collector pods: through the API's proxy, with its own client certificate.

No extra port is exposed, and it also works for load balancers, which are not in the pod network.
"""

from collections.abc import Sequence

from kbootstrap.components.certificates import certificate, key_pair, nearest_api
from kbootstrap.components.context import HostContext
from kbootstrap.components.host.system import CONFIG_DIR
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.addons import replicas, settings_of
from kbootstrap.pki import paths
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.pki.stores import StoreCredential
from kbootstrap.steps.certificate import Certificate
from kbootstrap.steps.file import File

USER = "kbootstrap:reporter"
"""The user that hosts report as. Its RBAC permissions are in the add-on manifests."""
IDENTITY = paths.PKI / "reporter"
CERTIFICATE, KEY = key_pair(IDENTITY)
SECRETS = CONFIG_DIR / "reporter.env"
"""The senders' environment file, with SENDER_TOKEN and EXPORTER_PASSWORD."""


def client_certificate(ctx: HostContext) -> Certificate:
    """Return the step that issues the client certificate with which the host sends metrics and logs."""
    return certificate(ctx, IDENTITY, ctx.pki.kubernetes, CertificateSpec(USER, client=True))


def secrets_file(ctx: HostContext) -> File:
    """Return the step that writes what the host's senders need beyond the API. With it, no stored data can be read."""
    credential = StoreCredential.of(ctx.pki.kubernetes.key)
    lines = f"SENDER_TOKEN={credential.sender_token}\nEXPORTER_PASSWORD={credential.exporter_password(ctx.host.name)}\n"
    return File(SECRETS, lines.encode(), 0o600, secret=True)


def api_url(ctx: HostContext, path: str) -> str:
    """The URL at which this host reaches `path` of the Kubernetes API."""
    return f"https://{nearest_api(ctx)}{path}"


def service_proxy_path(addon: str, name: str, port: int) -> str:
    """The API proxy path of a Service in the add-on's namespace.

    The Service exists before its pods and returns 503 until then, so senders retry and no data is lost.
    """
    return f"/api/v1/namespaces/{addon}/services/{name}:{port}/proxy"


def storage_pod_paths(cluster: Cluster, addon: str, port: int) -> Sequence[str]:
    """The API proxy path of each pod in the storage StatefulSet named after `addon`. Each pod has all the data."""
    settings = settings_of(cluster.settings.addons, addon)
    pods = 0 if settings is None else replicas(settings, len(cluster.nodes))
    return [service_proxy_path(addon, f"{addon}-{number}", port) for number in range(pods)]
