"""The cluster's CAs and keys on every control-plane host, and the CA certificates on all other hosts."""

from kbootstrap.components import failover
from kbootstrap.components.context import HostContext
from kbootstrap.components.node import markers, reservations
from kbootstrap.facts.system.paths import STATE_DIR
from kbootstrap.model.sections import dns
from kbootstrap.model.sections.addons import has_kube_router
from kbootstrap.pki import paths
from kbootstrap.pki.encryption import Encryption
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.kms import configured_encryption
from kbootstrap.pki.pem import PEM, certificates
from kbootstrap.pki.rotation import first_stage
from kbootstrap.steps.file import Absent, Directory, File
from kbootstrap.steps.step import Step

SECRET_MODE = 0o600


def key_files(ctx: HostContext) -> list[Step]:
    """Install the CAs, the service account key and the EncryptionConfiguration. Only control-plane hosts get keys.

    All files are masked, including certificates: each plan for a cluster without keys generates new ones, and must
    still have the same fingerprint.

    Healthy when every control-plane host has the same files.
    """
    # STATE_DIR is the first thing created on a host. It marks the host as one that kbootstrap may reset.
    directories = map(Directory, (STATE_DIR, paths.KUBERNETES, paths.PKI, paths.ETCD_CA_CERTIFICATE.parent))
    if ctx.host.is_control_plane:
        files = [
            File(file.path, file.content, SECRET_MODE if file.secret else 0o644, secret=True)
            for file in pki_files(ctx.pki)
            if file.path != paths.ENCRYPTION_CONFIG
        ]
        if has_bundle(ctx):
            files.append(File(paths.CA_SIGNER, ctx.pki.kubernetes.signer.public_bytes(PEM)))
        files.append(_encryption_file(_first_stage(ctx)))
    else:
        files = [
            File(paths.CA_CERTIFICATE, ctx.pki.kubernetes.certificate, secret=True),
            File(paths.ETCD_CA_CERTIFICATE, ctx.pki.etcd.certificate, secret=True),
        ]
    # The markers come first: once a host has keys, the cluster is no longer new.
    return [*directories, *_markers(ctx), *files]


def _markers(ctx: HostContext) -> list[Step]:
    """Record the defaults that depend on the cluster's history. Those from its creation are never removed."""
    permanent = {reservations.MARKER: ctx.reserves, markers.KUBEADM_DEFAULTS: ctx.kubeadm_defaults}
    permanent[markers.ISOLATED] = ctx.isolated  # the component `isolation` removes it
    current = {
        failover.MARKER: ctx.fast_failover,
        markers.DNS_PORT: ctx.dns_port == dns.PORT,
        markers.VOLUME_BACKUPS: ctx.cluster.settings.backup.volumes,
        markers.POLICIES: has_kube_router(ctx.cluster.settings.addons),
    }
    return [
        *(marker for marker, applies in permanent.items() if applies),
        *(marker if applies else Absent(marker.path) for marker, applies in current.items()),
    ]


def has_bundle(ctx: HostContext) -> bool:
    """Whether ca.crt has several certificates. The controller-manager exits unless its signing file has exactly one."""
    return len(list(certificates(ctx.pki.kubernetes.certificate))) > 1


def final_encryption(ctx: HostContext) -> list[Step]:
    """Write the EncryptionConfiguration that encrypts with a new key, once all apiservers have loaded that key.

    Does nothing if `key_files` has already written it, or if the run excludes a control-plane host.
    """
    if ctx.limit is not None and not ctx.limit.issuperset(host.name for host in ctx.cluster.control_planes):
        return []
    wanted = configured_encryption(ctx.pki, ctx.cluster)
    return [] if wanted == _first_stage(ctx) else [_encryption_file(wanted)]


def _first_stage(ctx: HostContext) -> Encryption:
    return first_stage(configured_encryption(ctx.pki, ctx.cluster), ctx.host.name, ctx.pki.loaded_encryption)


def _encryption_file(config: Encryption) -> File:
    return File(paths.ENCRYPTION_CONFIG, config.content, SECRET_MODE, secret=True, summary=config.summary)
