"""Checks of the CAs that the user supplies: whether each can sign the cluster's certificates, and only its own."""

from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from ipaddress import IPv4Network, IPv6Network, ip_address
from itertools import permutations

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID

from kbootstrap.errors import Problem
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.values.ca_files import extension, is_issuer

MIN_RSA_BITS = 2048
_CURVES = (ec.SECP256R1, ec.SECP384R1, ec.SECP521R1)
_CLIENT = {ExtendedKeyUsageOID.CLIENT_AUTH: "clientAuth"}
_SERVER = {ExtendedKeyUsageOID.SERVER_AUTH: "serverAuth"}


def check_cas(cluster: Cluster, chains: Mapping[str, Sequence[x509.Certificate]], now: datetime) -> Iterator[Problem]:
    """Check the supplied CAs. `chains` has each CA's certificate and its issuers, by inventory key."""
    for key, chain in chains.items():
        where = ("certificates", key, "certificate")
        yield from (Problem.at(where, message, hint) for message, hint in _signing_problems(chain[0]))
        for certificate in chain:
            problems = (*_validity_problems(certificate, now), *_constraint_problems(certificate, cluster, key))
            yield from (
                Problem.at(where, f"{certificate.subject.rfc4514_string()} {text}", hint) for text, hint in problems
            )
    for (first, (ca, *_)), (key, chain) in permutations(chains.items(), 2):
        is_same = ca.public_key() == chain[0].public_key()
        if first < key if is_same else any(is_issuer(ca, certificate) for certificate in chain):
            relation = "has the same key as" if is_same else "was issued by"
            message = f"this CA {relation} certificates.{first}, so the clients of one would be accepted by the other"
            yield Problem.at(("certificates", key, "certificate"), message, "use a separate intermediate for each")


def _signing_problems(ca: x509.Certificate) -> Iterator[tuple[str, str]]:
    name, key = ca.subject.rfc4514_string(), ca.public_key()
    basic, usage = extension(ca, x509.BasicConstraints), extension(ca, x509.KeyUsage)
    if basic is None or not basic.ca:
        yield f"{name} is not a CA", "request a certificate with basicConstraints=critical,CA:TRUE"
    elif usage is not None and not usage.key_cert_sign:
        yield f"{name} may not sign certificates", "request a certificate with keyUsage=critical,keyCertSign"
    is_rsa = isinstance(key, rsa.RSAPublicKey) and key.key_size >= MIN_RSA_BITS
    if not is_rsa and not (isinstance(key, ec.EllipticCurvePublicKey) and isinstance(key.curve, _CURVES)):
        yield f"{name} has an unsupported key", f"RSA of {MIN_RSA_BITS} bits or more, or ECDSA on P-256, P-384 or P-521"


def _validity_problems(certificate: x509.Certificate, now: datetime) -> Iterator[tuple[str, str]]:
    if certificate.not_valid_after_utc <= now:
        yield f"expired on {certificate.not_valid_after_utc:%Y-%m-%d}", "replace it with a renewed certificate"
    if certificate.not_valid_before_utc > now:
        yield f"is not valid before {certificate.not_valid_before_utc:%Y-%m-%d %H:%M} UTC", "check this machine's clock"


def _constraint_problems(certificate: x509.Certificate, cluster: Cluster, key: str) -> Iterator[tuple[str, str]]:
    """Yield what a certificate in the chain of the CA at the inventory key `key` forbids, but the cluster needs."""
    names = _server_names(cluster, key)
    usages = extension(certificate, x509.ExtendedKeyUsage)
    if usages is not None and ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE not in usages:
        needed = _CLIENT | _SERVER if names else _CLIENT
        if missing := " and ".join(name for usage, name in needed.items() if usage not in usages):
            yield f"lacks the extended key usage {missing}", "request a certificate with it, or without that extension"
    constraints = extension(certificate, x509.NameConstraints)
    if constraints is None:
        return
    permitted, excluded = constraints.permitted_subtrees or [], constraints.excluded_subtrees or []
    if any(isinstance(subtree, x509.DirectoryName) for subtree in permitted):
        yield "restricts subjects, which Kubernetes uses for users and groups", "request no dirName constraint"
    if refused := [name for name in names if any(_matches(name, excluded)) or not _is_permitted(name, permitted)]:
        yield f"has name constraints that exclude {', '.join(refused)}", "request a certificate that permits these"


def _server_names(cluster: Cluster, key: str) -> list[str]:
    """Return the DNS names and addresses in the server certificates that the CA at the inventory key `key` signs."""
    if key == "front_proxy_ca":
        return []
    hosts = cluster.nodes if key == "ca" else [host for host in cluster.hosts if host.is_etcd]
    names = ["localhost", "127.0.0.1", *(name for host in hosts for name in (host.name, str(host.address)))]
    if key == "ca":
        names += [name for host in cluster.control_planes for name in cluster.apiserver_names(host)]
    return list(dict.fromkeys(names))


def _is_permitted(name: str, permitted: Sequence[x509.GeneralName]) -> bool:
    matches = _matches(name, permitted)
    return any(matches) or not matches


def _matches(name: str, subtrees: Sequence[x509.GeneralName]) -> list[bool]:
    """Return, for each subtree of the name's own type, whether the name is in it (RFC 5280, 4.2.1.10)."""
    try:
        address = ip_address(name)
    except ValueError:
        domains = [subtree.value.lower() for subtree in subtrees if isinstance(subtree, x509.DNSName)]
        # A leading dot matches only subdomains.
        return [
            name.lower() == domain or not domain or name.lower().endswith(f".{domain.lstrip('.')}")
            for domain in domains
        ]
    return [address in subtree.value for subtree in subtrees if isinstance(subtree.value, IPv4Network | IPv6Network)]
