"""`kubeconfig --oidc`: a kubeconfig without credentials, whose users log in with the kubectl plugin kubelogin."""

import base64
from collections.abc import Sequence

import yaml

from kbootstrap.errors import InvalidInput
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.local_files import read_file
from kbootstrap.model.sections.authentication import Issuer
from kbootstrap.model.validation.server_certificates import certificates_only
from kbootstrap.operations.certificates.kubeconfig import find_ca, server_url
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.planning.local_files import require_files
from kbootstrap.records.access.listing import connect_control_planes


def choose_issuer(cluster: Cluster, name: str | None) -> str:
    """Return the name of the given issuer, or of the only one. Raises InvalidInput."""
    issuers = cluster.settings.authentication.issuers
    if not issuers:
        raise InvalidInput("the inventory has no OIDC issuer", hint="add one: see `kbootstrap manual access oidc`")
    if name in issuers or (name is None and len(issuers) == 1):
        return name or next(iter(issuers))
    what = "several issuers" if name is None else f"no issuer {name}"
    raise InvalidInput(f"the inventory has {what}", hint=f"pass --issuer with one of: {', '.join(issuers)}")


def oidc_kubeconfig(cluster: Cluster, issuer: str, user: str, name: str, namespaces: Sequence[str]) -> str:
    """Create the kubeconfig, with the context `user@name`. Raises CheckFailed if no host has the cluster's CA."""
    with connect_control_planes(cluster) as connections:
        ca = find_ca(connections).certificate
    text = kubeconfig_text(
        server_url=server_url(cluster),
        cluster_name=name,
        user=user,
        entry=f"{user}@{name}",
        ca=ca,
        certificate=b"",
        key=b"",
        namespaces=namespaces,
    )
    require_files(cluster, "authentication", "issuers", issuer)
    config = yaml.safe_load(text)
    plugin = {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": "kubectl",
        "args": ["oidc-login", "get-token", *_arguments(cluster.settings.authentication.issuers[issuer])],
        "interactiveMode": "IfAvailable",
    }
    config["users"][0]["user"] = {"exec": plugin}
    return yaml.safe_dump(config, sort_keys=False)


def _arguments(issuer: Issuer) -> list[str]:
    ca = [certificates_only(read_file(issuer.ca_file))] if issuer.ca_file else []
    return [
        f"--oidc-issuer-url={issuer.url}",
        f"--oidc-client-id={issuer.client_id}",
        *(f"--oidc-extra-scope={scope}" for scope in issuer.scopes if scope != "openid"),  # kubelogin adds openid
        *(f"--certificate-authority-data={base64.b64encode(pem).decode()}" for pem in ca),
        *(f"--{flag}={value}" for flag, value in issuer.kubelogin_args.items()),
    ]
