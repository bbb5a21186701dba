"""kube-apiserver: one on every control-plane host, under systemd."""

from collections.abc import Collection, Mapping
from ipaddress import ip_address
from pathlib import PurePosixPath
from socket import IPPORT_RESERVED

from kbootstrap.components.binaries import APISERVER
from kbootstrap.components.certificates import certificate, key_pair
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import authorization, etcd
from kbootstrap.components.control_plane.apiserver_config import (
    KUBELET_CLIENT_USER,
    admission_config,
    audit_policy,
    authentication_config,
)
from kbootstrap.components.control_plane.pki import final_encryption
from kbootstrap.components.flag_files import FlagFiles, flag_files
from kbootstrap.components.service import (
    CRITICAL_POD_OOM_SCORE,
    PRIVATE,
    STRICT_SANDBOX,
    Service,
    flags,
    proxy_file,
    unit_path,
)
from kbootstrap.components.tls import TLS_FLAGS
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.facts.installed.issuers import IssuerFailure
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.authentication import ISSUER_PREFIX
from kbootstrap.model.sections.service_accounts import ISSUER_FLAG, JWKS_PATH
from kbootstrap.model.validation.server_certificates import certificates_only
from kbootstrap.model.values.families import IpAddress, comma_list
from kbootstrap.pki import paths
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.file import Absent, Directory, File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

UNIT = "kube-apiserver.service"
FLAGS = UnitFlags(unit_path(UNIT))
DIRECTORY = PurePosixPath("/etc/kubernetes/apiserver")
AUTHENTICATION = DIRECTORY / "authentication.yaml"
AUDIT_POLICY = DIRECTORY / "audit-policy.yaml"
ADMISSION = DIRECTORY / "admission.yaml"
PROXY = DIRECTORY / "proxy.env"
ISSUER_CAS = DIRECTORY / "issuers"
"""The CAs of the OIDC issuers, for `status`. The apiserver has them in its authentication configuration."""
AUDIT_LOG = PurePosixPath("/var/log/kubernetes/audit/audit.log")

SERVING = paths.PKI / "apiserver"
KUBELET_CLIENT = paths.PKI / "apiserver-kubelet-client"
ETCD_CLIENT = paths.PKI / "apiserver-etcd-client"
FRONT_PROXY_CLIENT = paths.PKI / "front-proxy-client"
CERTIFICATES = (SERVING, KUBELET_CLIENT, ETCD_CLIENT, FRONT_PROXY_CLIENT)
"""The certificate paths, without suffix."""

FRONT_PROXY_USER = "front-proxy-client"

START_SECONDS = 300
"""An emulated host took 72 s; etcd may still be electing."""
STOP_MARGIN_SECONDS = 60
"""Added to the shutdown delay: in-flight requests have up to 60 s (--request-timeout)."""

ETCD_CHECK_TIMEOUT_MS = 1500
"""Timeout of the apiserver's etcd health check. The apiserver checks at most twice in this time and caches the last
result (kube-apiserver, etcd3.go), so it reports the loss of its member within 2.25 s (3 s with the default of 2 s).
It must not be lower: an etcd election takes 1 to 2 s, and keepalived releases the VIP when it finds no ready apiserver
twice in 2 s. On an emulated host, the check itself takes longer."""

LOG_LIMIT: Mapping[str, str] = frozendict({"LogRateLimitIntervalSec": "10s", "LogRateLimitBurst": "1000"})
"""While its etcd member has no leader, an apiserver retries 1,300 times per second and logs each attempt: on an
isolated host, journald used a tenth of a CPU. A normal start logs about 400 lines."""

EXTENSION_FLAG = "service-account-extend-token-expiration"
AUDIT_BACKUPS = 10
AUDIT_MEGABYTES = 100

_RECONNECTS_LATE = "its etcd member is replaced, and gRPC's backoff would delay the reconnection by up to 2 min"


def kube_apiserver(ctx: HostContext) -> list[Step]:
    """Install the apiserver, listening on the host's address and the endpoint's port.

    Its binary is delivered by `control_plane_binaries`, like the other control-plane binaries.

    Healthy when `curl --cacert /etc/kubernetes/pki/ca.crt https://HOST:6443/readyz` returns ok.
    """
    faults = (_RECONNECTS_LATE,) if ctx.host.name in ctx.joining else ()
    service = _service(ctx, _transitional_issuers(ctx), faults)
    service = _issuer_cas(ctx).around(flag_files(ctx, "kube_apiserver").around(service))
    files = _config_files(ctx)
    unused = {AUDIT_POLICY, ADMISSION, PROXY} - {file.path for file in files}
    return [
        APISERVER.activate(ctx),
        *_certificates(ctx),
        *_directories(ctx),
        *files,
        *authorization.authorization(ctx, SERVING, KUBELET_CLIENT),
        *service,
        *map(Absent, sorted(unused)),  # last: until then, the unit names them
    ]


def token_issuer(ctx: HostContext) -> list[Step]:
    """Restart the apiserver a second time, to sign tokens as a new issuer or to encrypt with a new key.

    All other apiservers must accept the new issuer or key first. Does nothing if neither has changed.

    Healthy when `kubectl create token default` returns a token with the new issuer (`iss`).
    """
    now, encryption = ctx.cluster.token_issuers, final_encryption(ctx)
    return [*encryption, *_service(ctx, now)] if encryption or _transitional_issuers(ctx) != now else []


def _transitional_issuers(ctx: HostContext) -> tuple[str, ...]:
    """The service account issuers, with the current one first: other apiservers would reject a new issuer's tokens."""
    signing = ctx.facts.get(FLAGS, {}).get(ISSUER_FLAG, ())[:1]
    return tuple(sorted(ctx.cluster.token_issuers, key=lambda issuer: issuer not in signing))


def _certificates(ctx: HostContext) -> list[Step]:
    pki = ctx.pki
    return [
        certificate(ctx, SERVING, pki.kubernetes, serving_spec(ctx)),
        certificate(ctx, KUBELET_CLIENT, pki.kubernetes, CertificateSpec(KUBELET_CLIENT_USER, client=True)),
        certificate(ctx, ETCD_CLIENT, pki.etcd, CertificateSpec("kube-apiserver-etcd-client", client=True)),
        certificate(ctx, FRONT_PROXY_CLIENT, pki.front_proxy, CertificateSpec(FRONT_PROXY_USER, client=True)),
    ]


def serving_spec(ctx: HostContext) -> CertificateSpec:
    """The serving certificate's spec, with all names and addresses that clients may use for this apiserver."""
    sans = ctx.cluster.apiserver_names(ctx.host)
    addresses = {address: None for text in sans if (address := _address(text)) is not None}
    names = {text: None for text in sans if _address(text) is None}
    return CertificateSpec("kube-apiserver", names=tuple(names), addresses=tuple(addresses), server=True)


def _address(text: str) -> IpAddress | None:
    try:
        return ip_address(text)
    except ValueError:
        return None


def _directories(ctx: HostContext) -> list[Step]:
    if ctx.cluster.settings.kube_apiserver.audit_log_days == 0:
        return [Directory(DIRECTORY)]
    return [Directory(DIRECTORY), Directory(AUDIT_LOG.parent.parent), Directory(AUDIT_LOG.parent, 0o700)]


def _config_files(ctx: HostContext) -> list[File]:
    """The configuration files that the inventory calls for. Only OIDC issuers make the apiserver use the HTTP proxy."""
    settings = ctx.cluster.settings
    contents = {
        AUTHENTICATION: authentication_config(ctx, _issuer_certificates(ctx)),
        AUDIT_POLICY: audit_policy(ctx, AUDIT_POLICY),
        ADMISSION: admission_config(settings.kube_apiserver),
    }
    files = [File(path, content) for path, content in contents.items() if content is not None]
    return [*files, proxy_file(PROXY, ctx.http_proxy)] if ctx.http_proxy and settings.authentication.issuers else files


def _issuer_certificates(ctx: HostContext) -> dict[str, bytes]:
    return {
        name: certificates_only(ctx.content(issuer_ca(name), "authentication", issuer.ca_file))
        for name, issuer in ctx.cluster.settings.authentication.issuers.items()
        if issuer.ca_file
    }


def _issuer_cas(ctx: HostContext) -> FlagFiles:
    return FlagFiles(ISSUER_CAS, tuple(File(issuer_ca(name), pem) for name, pem in _issuer_certificates(ctx).items()))


def issuer_ca(name: str) -> PurePosixPath:
    """Return the path of an OIDC issuer's CA on the hosts."""
    return ISSUER_CAS / f"{name}.crt"


def issuer_checks(cluster: Cluster) -> dict[str, IssuerFailure]:
    """The facts that tell whether an apiserver can use each OIDC issuer, by the issuer's name."""
    return {
        name: IssuerFailure(issuer.url, issuer_ca(name) if issuer.ca_file else None, UNIT, AUTHENTICATION)
        for name, issuer in cluster.settings.authentication.issuers.items()
    }


def _service(ctx: HostContext, accepted: tuple[str, ...], faults: tuple[str, ...] = ()) -> list[Step]:
    settings, configs = ctx.cluster.settings, [file.path for file in _config_files(ctx)]
    service = Service(
        description="Kubernetes API server",
        documentation="https://kubernetes.io/docs/reference/command-line-tools-reference/kube-apiserver/",
        command=(str(APISERVER.path()), *_arguments(ctx, accepted, configs)),
        limit_nofile=settings.systemd.limit_nofile,
        type="notify",
        after=(etcd.UNIT, authorization.UNIT),
        environment=settings.kube_apiserver.environment,
        environment_file=PROXY if PROXY in configs else None,
        before_start=(f"-/usr/bin/install -m 600 {paths.ENCRYPTION_CONFIG} {paths.RUNNING_ENCRYPTION_CONFIG}",),
        start_seconds=START_SECONDS,
        stop_seconds=settings.kube_apiserver.shutdown_delay_seconds + STOP_MARGIN_SECONDS,
        oom_score=CRITICAL_POD_OOM_SCORE,
        mode=PRIVATE,
        options={
            "ReadWritePaths": f"-{AUDIT_LOG.parent}",
            "RuntimeDirectory": paths.RUNNING_ENCRYPTION_CONFIG.parent.name,
            **LOG_LIMIT,
            **STRICT_SANDBOX,
            "CapabilityBoundingSet": "CAP_NET_BIND_SERVICE" if ctx.cluster.apiserver_port < IPPORT_RESERVED else "",
        },
    )
    inputs = (
        unit_path(UNIT),
        *APISERVER.inputs(ctx),
        *configs,
        *authorization.INPUTS,
        *flag_files(ctx, "kube_apiserver").paths,
        paths.ENCRYPTION_CONFIG,
        paths.CA_CERTIFICATE,
        paths.ETCD_CA_CERTIFICATE,
        paths.FRONT_PROXY_CA_CERTIFICATE,
        paths.SERVICE_ACCOUNT_PUBLIC,
        paths.SERVICE_ACCOUNT_PRIVATE,
        *(path for stem in CERTIFICATES for path in key_pair(stem)),
    )
    return [service.file(UNIT), Unit(UNIT, inputs, faults=faults)]


def _arguments(ctx: HostContext, accepted: tuple[str, ...], configs: Collection[PurePosixPath]) -> tuple[str, ...]:
    cluster, host = ctx.cluster, ctx.host
    network, settings = cluster.settings.network, cluster.settings.kube_apiserver
    extra_args = authorization.other_flags(settings.extra_args)
    etcd_timeout = f"{round(ETCD_CHECK_TIMEOUT_MS * cluster.settings.timeouts.of_daemons)}ms"
    return flags(
        {
            "bind-address": host.address,
            "secure-port": cluster.apiserver_port,
            "advertise-address": host.address,
            "service-cluster-ip-range": comma_list(network.service_cidrs),
            "service-node-port-range": network.node_ports,
            "allow-privileged": True,
            # etcd
            "etcd-servers": etcd.servers_for(cluster, host),
            "etcd-cafile": paths.ETCD_CA_CERTIFICATE,
            "etcd-certfile": f"{ETCD_CLIENT}.crt",
            "etcd-keyfile": f"{ETCD_CLIENT}.key",
            "etcd-healthcheck-timeout": etcd_timeout,
            "etcd-readycheck-timeout": etcd_timeout,
            "encryption-provider-config": paths.ENCRYPTION_CONFIG,
            # TLS, authentication and authorization
            "tls-cert-file": f"{SERVING}.crt",
            "tls-private-key-file": f"{SERVING}.key",
            **TLS_FLAGS,
            "client-ca-file": paths.CA_CERTIFICATE,
            "authentication-config": AUTHENTICATION,
            authorization.FLAG: authorization.CONFIG,
            "enable-admission-plugins": ",".join(("NodeRestriction", *sorted(settings.admission_plugins))),
            **({"admission-control-config-file": ADMISSION} if ADMISSION in configs else {}),
            ISSUER_FLAG: accepted,
            "service-account-key-file": paths.SERVICE_ACCOUNT_PUBLIC,
            "service-account-signing-key-file": paths.SERVICE_ACCOUNT_PRIVATE,
            **_jwks_uri(accepted[0]),
            **({} if ctx.kubeadm_defaults else {EXTENSION_FLAG: False}),
            "profiling": False,
            # kubelets: by address, since hostnames need not be in DNS
            "kubelet-certificate-authority": paths.CA_CERTIFICATE,
            "kubelet-client-certificate": f"{KUBELET_CLIENT}.crt",
            "kubelet-client-key": f"{KUBELET_CLIENT}.key",
            "kubelet-preferred-address-types": "InternalIP,ExternalIP,Hostname",
            # aggregation: metrics-server and the like
            "proxy-client-cert-file": f"{FRONT_PROXY_CLIENT}.crt",
            "proxy-client-key-file": f"{FRONT_PROXY_CLIENT}.key",
            "requestheader-client-ca-file": paths.FRONT_PROXY_CA_CERTIFICATE,
            "requestheader-allowed-names": FRONT_PROXY_USER,
            "requestheader-extra-headers-prefix": "X-Remote-Extra-",
            "requestheader-group-headers": "X-Remote-Group",
            "requestheader-username-headers": "X-Remote-User",
            "enable-aggregator-routing": True,
            # shut down without failed requests, and rebalance long-lived connections afterward
            "shutdown-delay-duration": f"{settings.shutdown_delay_seconds}s",
            "shutdown-send-retry-after": True,
            "goaway-chance": 0.001 if len(cluster.control_planes) > 1 else 0,
            **({"audit-policy-file": AUDIT_POLICY} if AUDIT_POLICY in configs else {}),
            **_audit(settings.audit_log_days),
        },
        {flag: value for flag, value in extra_args.items() if flag.replace("_", "-") != ISSUER_FLAG},
    )


def _jwks_uri(issuer: str) -> dict[str, object]:
    """Advertise the public keys below the user's own issuer. By default, each apiserver names its own address."""
    is_public = issuer.startswith("https://") and not issuer.startswith(ISSUER_PREFIX.removesuffix("."))
    return {"service-account-jwks-uri": issuer.removesuffix("/") + JWKS_PATH} if is_public else {}


def _audit(days: int) -> dict[str, object]:
    if days == 0:
        return {}
    return {
        "audit-log-path": AUDIT_LOG,
        "audit-log-maxage": days,
        "audit-log-maxbackup": AUDIT_BACKUPS,
        "audit-log-maxsize": AUDIT_MEGABYTES,
    }
