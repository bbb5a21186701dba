"""Steps that issue certificates and kubeconfigs, with the validity periods that the inventory sets."""

from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.model.cluster import has_proxy
from kbootstrap.pki.ca import CA
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.certificate import Certificate
from kbootstrap.steps.kubeconfig import Kubeconfig


def key_pair(stem: PurePosixPath) -> tuple[PurePosixPath, PurePosixPath]:
    """The paths of a certificate and its key, from their path without a suffix."""
    return stem.with_name(f"{stem.name}.crt"), stem.with_name(f"{stem.name}.key")


def certificate(ctx: HostContext, path: PurePosixPath, ca: CA, spec: CertificateSpec) -> Certificate:
    """Return the step that issues and renews the certificate `path`.crt and its key `path`.key."""
    lifetimes = ctx.cluster.settings.certificates
    cert_path, key_path = key_pair(path)
    return Certificate(
        cert_path=cert_path,
        key_path=key_path,
        ca=ca,
        spec=spec,
        days=lifetimes.days,
        renew_before_days=lifetimes.renew_before_days,
        now=ctx.now,
        since=ctx.cluster.certificates_since,
    )


def kubeconfig(
    ctx: HostContext, path: PurePosixPath, server: str, user: str, organizations: tuple[str, ...] = ()
) -> Kubeconfig:
    """Return the step that writes a kubeconfig for `user` and the API at `server` (`host:port`)."""
    lifetimes = ctx.cluster.settings.certificates
    return Kubeconfig(
        path=path,
        server_url=f"https://{server}",
        cluster_name=ctx.cluster.name,
        user=user,
        ca=ctx.pki.kubernetes,
        spec=CertificateSpec(user, organizations, client=True),
        days=lifetimes.days,
        renew_before_days=lifetimes.renew_before_days,
        now=ctx.now,
        since=ctx.cluster.certificates_since,
    )


def local_apiserver(ctx: HostContext) -> str:
    """`host:port` of the apiserver on this control-plane host."""
    return f"{ctx.host.address}:{ctx.cluster.apiserver_port}"


def nearest_api(ctx: HostContext) -> str:
    """`host:port` of the API for the host's daemons: the local proxy if there is one, which needs no VIP."""
    if has_proxy(ctx.cluster, ctx.host):
        return f"127.0.0.1:{ctx.cluster.settings.endpoint.port}"
    return ctx.cluster.api_server_for(ctx.host)
