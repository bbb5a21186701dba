"""Recovery of a cluster's key material from its hosts.

Existing material is never replaced with newly generated material. A valid copy replaces a damaged one, and encryption
keys are merged. It is an error if hosts have different valid CAs, or if a file is missing on all hosts although a
cluster may exist. Only files that an interrupted first run did not write are generated.

The keys are stored only on control-plane hosts. A run keeps them in memory.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import PurePosixPath

from kbootstrap.errors import Advice, PkiUnusable, Problem
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA, KeyPair, Pki
from kbootstrap.pki.create import ETCD_CA, FRONT_PROXY_CA, KUBERNETES_CA, create_key_pair
from kbootstrap.pki.digests import content_digest, public_keys
from kbootstrap.pki.encryption import Encryption, ensure_key, parse_encryption
from kbootstrap.pki.issue import create_ca
from kbootstrap.pki.keys import public_key_of
from kbootstrap.pki.pem import certificates, is_signed_by
from kbootstrap.pki.rotation import add_readers, merge_configs, parse_valid
from kbootstrap.pki.rotation_record import PAIRS, RotationRecord, newest_record

PKI_PATHS = (*(path for pair in PAIRS.values() for path in pair), paths.ENCRYPTION_CONFIG)
"""The PKI files that every control-plane host must have."""
KEY_FILES = (*PKI_PATHS, paths.ROTATION)
"""The files without which etcd's data is useless, and the record of their rotations, if there is one."""

Files = dict[PurePosixPath, bytes]
Versions = dict[str, dict[str, bytes]]
"""The valid copies of one PKI file: by version (e.g. a digest of the content), then by host."""


@dataclass(frozen=True, slots=True)
class PkiScan:
    """The PKI files and cluster remnants found on the hosts."""

    files: Mapping[str, Mapping[PurePosixPath, bytes]] = field(repr=False)
    """The content of the existing KEY_FILES and RUNNING_ENCRYPTION_CONFIG files, by control-plane host."""
    remnants: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """Paths that show that a host was part of a cluster, such as etcd data, by host."""
    unreachable: tuple[str, ...] = ()
    """Hosts that could not be queried and may have PKI files or cluster remnants."""
    unreachable_apiservers: tuple[str, ...] = ()
    """The control-plane hosts in `unreachable`."""
    former_configs: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    """The EncryptionConfiguration of hosts that are no longer in the control plane."""


def recover_pki(scan: PkiScan, cluster_name: str, now: datetime, days: int) -> Pki | None:
    """Return the CAs and keys found on the hosts as one Pki, or None if there is no key material and no cluster.

    Raises PkiUnusable, with all reasons, if the hosts conflict or a cluster may exist that needs a missing file.
    A CA that an interrupted first run did not create is generated, valid for `days` days.
    """
    rotation = newest_record(scan.files.values())
    agreed, problems = _consistent_files(_current_files(scan.files, rotation))
    problems += _check_pairs(agreed, {problem.file for problem in problems})
    encryption, loaded = _merge_encryption(scan)
    if encryption is None:
        _, damaged = _versions(scan.files, paths.ENCRYPTION_CONFIG, lambda content: parse_encryption(content).summary)
        problems += damaged
    else:
        agreed[paths.ENCRYPTION_CONFIG] = encryption.content
    if problems:
        raise PkiUnusable("the cluster's certificates and keys are inconsistent or damaged", problems)
    # The service account's public key can be derived from its private key; a CA's certificate cannot.
    derivable = [paths.SERVICE_ACCOUNT_PUBLIC] if paths.SERVICE_ACCOUNT_PRIVATE in agreed else []
    if missing := [path for path in PKI_PATHS if path not in agreed and path not in derivable]:
        _require_no_cluster(scan, missing)
    if not agreed:
        return None
    pki = _complete_pki(agreed, cluster_name, now, days)
    kubernetes = replace(pki.kubernetes, chain=rotation.cross_chain(pki.kubernetes.key))
    return replace(pki, kubernetes=kubernetes, loaded_encryption=loaded, rotation=rotation)


def _current_files(files: Mapping[str, Mapping[PurePosixPath, bytes]], rotation: RotationRecord) -> dict[str, Files]:
    """Return the hosts' files at the rotation's stage, without copies that have a retired key while others do not."""
    staged = {host: rotation.staged(contents) for host, contents in files.items()}
    for path in (path for pair in PAIRS.values() for path in pair) if rotation.retired else ():
        copies = [copy for copy in staged.values() if copy.get(path, b"").strip()]
        retired = [copy for copy in copies if rotation.is_retired(copy[path])]
        for stale in retired if len(retired) < len(copies) else ():
            del stale[path]
    return staged


def _merge_encryption(scan: PkiScan) -> tuple[Encryption | None, dict[str, Encryption | None]]:
    """Return an EncryptionConfiguration with the keys of all hosts, and the one that each apiserver runs with."""
    on_disk, running = (
        parse_valid({host: files.get(path, b"") for host, files in scan.files.items()})
        for path in (paths.ENCRYPTION_CONFIG, paths.RUNNING_ENCRYPTION_CONFIG)
    )
    loaded: dict[str, Encryption | None] = {**on_disk, **running, **dict.fromkeys(scan.unreachable_apiservers)}
    if not (on_disk or running):
        return None, loaded
    merged = merge_configs([*{**running, **on_disk}.values()], [*running.values()])
    for former in parse_valid(scan.former_configs).values():
        merged = add_readers(merged, former)
    return merged, loaded


def _consistent_files(files: Mapping[str, Mapping[PurePosixPath, bytes]]) -> tuple[Files, list[Problem]]:
    """Return the certificates and keys whose valid copies agree across hosts, and the problems with the others."""
    agreed: Files = {}
    problems: list[Problem] = []
    for public, private in PAIRS.values():
        publics, damaged_public = _versions(files, public, partial(content_digest, public))
        privates, damaged_private = _versions(files, private, partial(content_digest, private))
        problems += (*damaged_public, *damaged_private)
        for path, versions in zip((public, private), _drop_mismatched(publics, privates), strict=True):
            if len(versions) > 1:
                problems.append(_conflict_problem(path, versions))
            elif versions:
                (copies,) = versions.values()
                agreed[path] = _most_common(copies)
    return agreed, problems


def _versions(
    files: Mapping[str, Mapping[PurePosixPath, bytes]], path: PurePosixPath, identify: Callable[[bytes], str]
) -> tuple[Versions, list[Problem]]:
    """Group the hosts' valid copies of a file by `identify(content)`. Also return a problem if all are damaged."""
    versions: Versions = defaultdict(dict)
    damaged = []
    for host in sorted(files):
        content = files[host].get(path, b"")
        if not content.strip():
            continue  # a power failure can leave an empty file: treat it as missing
        try:
            versions[identify(content)][host] = content
        except ValueError as error:
            damaged.append(f"{host}: {error}")
    if versions or not damaged:
        return versions, []
    hint = "restore the file from a backup; if there never was a cluster, remove the file"
    return versions, [Problem(f"no host has a readable copy ({'; '.join(damaged)})", file=str(path), hint=hint)]


def _drop_mismatched(publics: Versions, privates: Versions) -> tuple[Versions, Versions]:
    """Filter the hosts' differing copies of a certificate (or public key) and of its private key, dropping bad ones.

    A copy is bad if a signature is invalid or no host has the other half of the pair. If all are bad, all are kept.
    """

    def prefer(versions: Versions, is_good: Callable[[bytes], bool]) -> Versions:
        return {name: copies for name, copies in versions.items() if is_good(_most_common(copies))} or versions

    keys = {public_key_of(_most_common(copies)) for copies in privates.values()}
    publics = prefer(publics, lambda content: not keys.isdisjoint(public_keys(content)))
    publics = prefer(publics, _is_self_contained)
    publics = _latest_renewal(publics)
    trusted = {key for copies in publics.values() for key in public_keys(_most_common(copies))}
    return publics, prefer(privates, lambda content: public_key_of(content) in trusted)


def _latest_renewal(publics: Versions) -> Versions:
    """If all versions certify the same keys, as while a renewed CA is installed, keep the one that expires last."""
    contents = {name: _most_common(copies) for name, copies in publics.items()}
    ends = {name: sorted(cert.not_valid_after_utc for cert in certificates(pem)) for name, pem in contents.items()}
    if len({tuple(public_keys(pem)) for pem in contents.values()}) != 1:
        return publics
    latest = max(ends, key=lambda name: (ends[name], len(publics[name])))
    return {latest: publics[latest]}


def _is_self_contained(bundle: bytes) -> bool:
    """Whether every certificate in a PEM bundle is signed by a certificate in the same bundle."""
    members = list(certificates(bundle))
    return all(is_signed_by(certificate, members) for certificate in members)


def _most_common(copies: Mapping[str, bytes]) -> bytes:
    """Return the content that most hosts have. `copies` maps host names to equivalent copies of one PEM file."""
    return Counter(copies.values()).most_common(1)[0][0]


def _conflict_problem(path: PurePosixPath, holders: Versions) -> Problem:
    versions = "; ".join(f"{', '.join(hosts)}: {name}" for name, hosts in holders.items())
    return Problem(
        f"hosts have different versions of this file ({versions})",
        file=str(path),
        hint="keep the version that the running cluster uses, and set the others aside:"
        " `kbootstrap manual certificates hosts-have-different-keys`",
    )


def _check_pairs(files: Files, known: set[str | None]) -> list[Problem]:
    """Return a problem for each certificate or public key whose private key is missing or does not match.

    `known` lists the files that already have a problem; these private keys are skipped.
    """
    problems = []
    for public, private in PAIRS.values():
        if public not in files or str(private) in known:
            continue
        if private not in files:
            hint = "restore the key from a backup; if there never was a cluster, remove the certificate or public key"
            message = f"{public} exists, but no control-plane host has its private key"
            problems.append(Problem(message, file=str(private), hint=hint))
        elif public_key_of(files[private]) not in public_keys(files[public]):
            hint = "the two files come from different clusters: restore the correct ones from a backup"
            problems.append(Problem(f"this private key does not match {public}", file=str(private), hint=hint))
    return problems


def _require_no_cluster(scan: PkiScan, missing: list[PurePosixPath]) -> None:
    """Raise PkiUnusable if a cluster may need the missing PKI files: a host is unreachable or has cluster remnants."""
    if scan.unreachable:
        raise PkiUnusable(
            f"{', '.join(scan.unreachable)} could not be queried, and no other host has all of the cluster's keys",
            [Problem("this file is missing on all queried hosts", file=str(path)) for path in missing],
            hint="bring these hosts back online, or restore the keys from a backup",
        )
    if scan.remnants:
        where = "; ".join(f"{host}: {', '.join(remnants)}" for host, remnants in sorted(scan.remnants.items()))
        paths_found = sorted({path for remnants in scan.remnants.values() for path in remnants})
        raise PkiUnusable(
            f"found remnants of a cluster ({where}), but no control-plane host has all of that cluster's CAs and keys",
            [Problem("this file is missing on all control-plane hosts", file=str(path)) for path in missing],
            hint=Advice("restore the keys from a backup ({}); to discard that cluster, run {}", "restore", "reset")
            + f", or, if another tool created it, run on these hosts: rm -r {' '.join(paths_found)}",
        )


def _complete_pki(files: Files, cluster_name: str, now: datetime, days: int) -> Pki:
    def ca(certificate: PurePosixPath, key: PurePosixPath, common_name: str) -> CA:
        if certificate in files:
            return CA(files[certificate], files[key])
        return create_ca(common_name, cluster_name, now, days, files.get(key))

    encryption = files.get(paths.ENCRYPTION_CONFIG)
    return Pki(
        kubernetes=ca(paths.CA_CERTIFICATE, paths.CA_KEY, KUBERNETES_CA),
        etcd=ca(paths.ETCD_CA_CERTIFICATE, paths.ETCD_CA_KEY, ETCD_CA),
        front_proxy=ca(paths.FRONT_PROXY_CA_CERTIFICATE, paths.FRONT_PROXY_CA_KEY, FRONT_PROXY_CA),
        service_account=_service_account(files),
        encryption=ensure_key(parse_encryption(encryption) if encryption else None),
    )


def _service_account(files: Files) -> KeyPair:
    private = files.get(paths.SERVICE_ACCOUNT_PRIVATE)
    if private is None:
        return create_key_pair()
    return KeyPair(files.get(paths.SERVICE_ACCOUNT_PUBLIC) or public_key_of(private), private)
