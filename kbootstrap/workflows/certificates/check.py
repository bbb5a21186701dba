"""`certs check`: every certificate of the hosts, how long it is good for, and whether it is from who should issue it.

No API is asked, so it tells of a cluster that is down because of them.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import PurePosixPath
from types import MappingProxyType

from kbootstrap.components import reporting
from kbootstrap.components.control_plane import etcd, kube_apiserver, kube_controller_manager, kube_scheduler
from kbootstrap.components.daemons import daemons
from kbootstrap.components.node import flannel, kube_proxy, kubelet, network_policies, registries
from kbootstrap.facts.api import ADMIN_CONF
from kbootstrap.facts.certificates import APPLICATIONS_FOLDER, CertificateFile, CertificateFiles
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.served_certificate import SOON
from kbootstrap.pki import paths
from kbootstrap.pki.authority import Authority
from kbootstrap.pki.certificate import CertificateFacts, days_left, inspect_all, is_due, issued_by, purpose
from kbootstrap.workflows.hosts.answers import Unread, ask_all

ISSUED: Mapping[PurePosixPath, Sequence[PurePosixPath]] = MappingProxyType(
    {
        paths.CA_CERTIFICATE: (
            *(path.with_suffix(".crt") for path in (kube_apiserver.SERVING, kube_apiserver.KUBELET_CLIENT)),
            kubelet.SERVING.with_suffix(".crt"),
            ADMIN_CONF,
            kube_controller_manager.KUBECONFIG,
            kube_scheduler.KUBECONFIG,
            kubelet.KUBECONFIG,
            kube_proxy.KUBECONFIG,
            flannel.KUBECONFIG,
            network_policies.KUBECONFIG,
            reporting.CERTIFICATE,
            registries.CLIENT[0],
        ),
        paths.ETCD_CA_CERTIFICATE: tuple(
            path.with_suffix(".crt")
            for path in (etcd.SERVER, etcd.PEER, etcd.HEALTH_CLIENT, kube_apiserver.ETCD_CLIENT)
        ),
        paths.FRONT_PROXY_CA_CERTIFICATE: (kube_apiserver.FRONT_PROXY_CLIENT.with_suffix(".crt"),),
    }
)
"""Our certificates and kubeconfigs, by the authority that issues them."""

_ISSUERS = {path: authority for authority, issued in ISSUED.items() for path in issued}
_FILES = CertificateFiles()


@dataclass(frozen=True, slots=True)
class Judged:
    """A certificate on a host. `days_left` is None when it cannot be read; `faults` say why it needs attention."""

    host: str
    path: PurePosixPath
    purpose: str
    days_left: int | None
    issuer: str
    faults: tuple[str, ...]

    @property
    def next(self) -> str:
        """What to do about its faults."""
        is_lost = self.days_left is None and self.path in (*ISSUED, *_ISSUERS)
        return "`kbootstrap up` restores it" if is_lost else remedy(self.path)


@dataclass(frozen=True, slots=True)
class Certificates:
    """Those of all hosts that could be read: first what needs attention, then what expires first."""

    listed: tuple[Judged, ...]
    unread: Mapping[str, Unread]

    @property
    def faulty(self) -> tuple[Judged, ...]:
        return tuple(one for one in self.listed if one.faults)


def check_certificates(cluster: Cluster, days: int | None) -> Certificates:
    """One round trip to every host that answers. With fewer than `days` left a certificate needs attention; None: when
    `up` would renew it.
    """
    answers = ask_all(cluster, lambda _host: (_FILES,))
    files = {name: facts[_FILES] for name, facts in answers.seen.items()}
    return Certificates(judge(cluster, files, datetime.now(UTC), days), answers.unread)


def judge(
    cluster: Cluster, files: Mapping[str, Sequence[CertificateFile]], now: datetime, days: int | None = None
) -> tuple[Judged, ...]:
    """What is to be said of the files of each host."""
    authorities = _authorities(files)

    def is_late(path: PurePosixPath, said: CertificateFacts) -> bool:
        if days is not None:
            return said.not_after - now < timedelta(days=days)
        return is_due(said.not_before, said.not_after, now, renew_before(cluster, path))

    judged = []
    for host, file in ((host, file) for host, held in files.items() for file in held):
        found = inspect_all(file.pem)
        if not found and (file.pem or file.path in (*ISSUED, *_ISSUERS)):
            judged.append(Judged(host, file.path, "", None, "", ("it cannot be read",)))
        for number, said in enumerate(found):
            left = days_left(said.not_after, now)
            faults = (
                *((_time_left(left),) if is_late(file.path, said) else ()),
                *(_strangeness(file, authorities) if number == 0 else ()),
            )
            judged.append(Judged(host, file.path, purpose(said.spec), left, said.issuer, faults))
    for host, held in files.items():
        absent = _credentials(cluster, cluster.host(host)) - {file.path for file in held}
        judged += [Judged(host, path, "", None, "", ("it is missing or empty",)) for path in absent]
    return tuple(sorted(judged, key=lambda one: (not one.faults, one.days_left or 0, one.path, one.host)))


def unusable_credentials(cluster: Cluster, host: Host, files: Sequence[CertificateFile]) -> list[PurePosixPath]:
    """The certificates and kubeconfigs that the host's daemons need, and that are missing or hold no certificate."""
    return sorted(_credentials(cluster, host) - {file.path for file in files if inspect_all(file.pem)})


def _credentials(cluster: Cluster, host: Host) -> set[PurePosixPath]:
    return {path for daemon in daemons(cluster, host) for path in daemon.credentials}


def renew_before(cluster: Cluster, path: PurePosixPath) -> timedelta:
    """How long before its expiry the certificate at `path` is due for renewal."""
    if path.is_relative_to(APPLICATIONS_FOLDER):
        return SOON
    return timedelta(days=cluster.settings.certificates.renew_before_days)


def remedy(path: PurePosixPath) -> str:
    """What to do about a certificate that runs out, or is from elsewhere."""
    if path in (*ISSUED, paths.CA_SIGNER):
        return "it has to be replaced by hand; docs/certificates.md says what hangs on it"
    if path.is_relative_to(APPLICATIONS_FOLDER):
        return "renew the inventory's, then `kbootstrap up`"
    if path in _ISSUERS:
        return "`kbootstrap certs renew` issues it anew"
    return "it is not kbootstrap's: whoever has put it there renews it"


def _authorities(files: Mapping[str, Sequence[CertificateFile]]) -> dict[PurePosixPath, bytes]:
    """The cluster's, by path: what most hosts have."""
    held: dict[PurePosixPath, Counter[bytes]] = {}
    for file in (file for of_host in files.values() for file in of_host):
        if file.path in ISSUED and inspect_all(file.pem):
            held.setdefault(file.path, Counter())[file.pem] += 1
    return {path: found.most_common(1)[0][0] for path, found in held.items()}


def _time_left(days: int) -> str:
    return "it has expired" if days < 0 else f"it has {days} days left"


def _strangeness(file: CertificateFile, authorities: Mapping[PurePosixPath, bytes]) -> tuple[str, ...]:
    """Whether the file's first certificate is from elsewhere than it should be."""
    if file.path in ISSUED:
        return () if file.pem == authorities[file.path] else ("most hosts have another authority",)
    issuer = _ISSUERS.get(file.path)
    if issuer is None or (issuer in authorities and issued_by(file.pem, Authority(authorities[issuer], b""))):
        return ()
    return (f"it was not issued by the cluster's {issuer.relative_to(paths.PKI)}",)
