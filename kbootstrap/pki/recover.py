"""A cluster's own secrets, read back from its hosts.

The rule: what a host has is never replaced by something new. A damaged copy gives way to a valid one, and encryption
keys are merged. Where hosts have different valid CAs, or where something is missing everywhere although a cluster may
exist, that is an error; only what a first run that died half-way did not get to is made.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import datetime
from functools import partial
from pathlib import PurePosixPath

from kbootstrap.errors import PkiUnusable, Problem
from kbootstrap.pki import paths
from kbootstrap.pki.authority import Authority, KeyPair, Pki
from kbootstrap.pki.create import (
    ETCD_CA,
    FRONT_PROXY_CA,
    KUBERNETES_CA,
    create_key_pair,
)
from kbootstrap.pki.encryption import Encryption, ensure_key, parse_encryption
from kbootstrap.pki.identity import identity, public_keys
from kbootstrap.pki.issue import create_authority
from kbootstrap.pki.keys import public_of
from kbootstrap.pki.pem import certificates, is_signed_by
from kbootstrap.pki.rotation import add_readers, merge, parse_valid

PAIRS = (
    (paths.CA_CERTIFICATE, paths.CA_KEY),
    (paths.ETCD_CA_CERTIFICATE, paths.ETCD_CA_KEY),
    (paths.FRONT_PROXY_CA_CERTIFICATE, paths.FRONT_PROXY_CA_KEY),
    (paths.SERVICE_ACCOUNT_PUBLIC, paths.SERVICE_ACCOUNT_PRIVATE),
)
"""What is public, and the private key that belongs to it."""

PKI_PATHS = (*(path for pair in PAIRS for path in pair), paths.ENCRYPTION_CONFIG)
"""All that a control-plane host has of it."""

Files = dict[PurePosixPath, bytes]
Versions = dict[str, dict[str, bytes]]
"""The valid copies of one file: by identity, then by host."""


@dataclass(frozen=True, slots=True)
class Survey:
    """What was found on the hosts."""

    files: Mapping[str, Mapping[PurePosixPath, bytes]] = field(repr=False)
    """By control-plane host: the content of those of PKI_PATHS that it has, and of RUNNING_ENCRYPTION_CONFIG."""
    remains: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """By host: what shows that it has been part of a cluster, e.g. etcd's data."""
    unread: tuple[str, ...] = ()
    """Hosts that may have some of it, or remains, and could not be asked."""
    unread_apiservers: tuple[str, ...] = ()
    """Those of `unread` that are control-plane hosts."""
    former: Mapping[str, bytes] = field(default_factory=dict, repr=False)
    """The EncryptionConfiguration of hosts that are no longer in the control plane."""


def recover_pki(survey: Survey, cluster_name: str, now: datetime, days: int) -> Pki | None:
    """The one Pki that agrees with everything on the hosts; None when there is none and no cluster either.

    Raises PkiUnusable, with every reason, when there is no such Pki or a cluster may exist that needs what is
    missing. `days` is for authorities whose making a first run did not finish.
    """
    found, problems = _agreed(survey.files)
    problems += _unpaired(found, {problem.file for problem in problems})
    encryption, loaded = _encryption(survey)
    if encryption is None:
        problems += _versions(survey.files, paths.ENCRYPTION_CONFIG, lambda content: parse_encryption(content).summary)[
            1
        ]
    else:
        found[paths.ENCRYPTION_CONFIG] = encryption.content
    if problems:
        raise PkiUnusable("the cluster's own certificates and keys do not fit together", problems)
    missing = [path for path in PKI_PATHS if path not in found and not _derivable(path, found)]
    if missing:
        _require_no_cluster(survey, missing)
    return replace(_completed(found, cluster_name, now, days), loaded_encryption=loaded) if found else None


def _encryption(survey: Survey) -> tuple[Encryption | None, dict[str, Encryption | None]]:
    """The configuration with the keys of all hosts, and what each apiserver runs with."""
    on_disk, running = (
        parse_valid({host: files.get(path, b"") for host, files in survey.files.items()})
        for path in (paths.ENCRYPTION_CONFIG, paths.RUNNING_ENCRYPTION_CONFIG)
    )
    loaded: dict[str, Encryption | None] = {**on_disk, **running, **dict.fromkeys(survey.unread_apiservers)}
    if not (on_disk or running):
        return None, loaded
    merged = merge([*{**running, **on_disk}.values()], [*running.values()])
    for former in parse_valid(survey.former).values():
        merged = add_readers(merged, former)
    return merged, loaded


def _agreed(files: Mapping[str, Mapping[PurePosixPath, bytes]]) -> tuple[Files, list[Problem]]:
    """The certificates and keys that at least one host has and no other contradicts."""
    found: Files = {}
    problems: list[Problem] = []
    for public, private in PAIRS:
        publics, damaged_public = _versions(files, public, partial(identity, public))
        privates, damaged_private = _versions(files, private, partial(identity, private))
        problems += (*damaged_public, *damaged_private)
        for path, versions in zip((public, private), _matching(publics, privates), strict=True):
            if len(versions) > 1:
                problems.append(_contradiction(path, versions))
            elif versions:
                (copies,) = versions.values()
                found[path] = _usual(copies)
    return found, problems


def _versions(
    files: Mapping[str, Mapping[PurePosixPath, bytes]], path: PurePosixPath, identify: Callable[[bytes], str]
) -> tuple[Versions, list[Problem]]:
    """The valid copies of a file; a problem if there are only damaged ones."""
    versions: Versions = defaultdict(dict)
    damaged = []
    for host in sorted(files):
        content = files[host].get(path, b"")
        if not content.strip():
            continue  # a power cut can leave an empty file: as good as none
        try:
            versions[identify(content)][host] = content
        except ValueError as error:
            damaged.append(f"{host}: {error}")
    return versions, [_damage(path, damaged)] if damaged and not versions else []


def _matching(publics: Versions, privates: Versions) -> tuple[Versions, Versions]:
    """Without copies that still parse but are damaged: a signature fails, or no host has the other half of the pair."""

    def prefer(versions: Versions, is_good: Callable[[bytes], bool]) -> Versions:
        return {name: copies for name, copies in versions.items() if is_good(_usual(copies))} or versions

    keys = {public_of(_usual(copies)) for copies in privates.values()}
    publics = prefer(publics, lambda content: not keys.isdisjoint(public_keys(content)))
    publics = prefer(publics, _is_self_contained)
    trusted = {key for copies in publics.values() for key in public_keys(_usual(copies))}
    return publics, prefer(privates, lambda content: public_of(content) in trusted)


def _is_self_contained(bundle: bytes) -> bool:
    """Whether every certificate is signed by one in the same file."""
    found = list(certificates(bundle))
    return all(is_signed_by(certificate, found) for certificate in found)


def _usual(copies: Mapping[str, bytes]) -> bytes:
    """The content that most hosts have: copies of one version can differ in the text around the PEM blocks."""
    return Counter(copies.values()).most_common(1)[0][0]


def _contradiction(path: PurePosixPath, holders: Versions) -> Problem:
    versions = "; ".join(f"{', '.join(hosts)}: {name}" for name, hosts in holders.items())
    return Problem(
        f"hosts have different versions ({versions})",
        file=str(path),
        hint="keep the one that the running cluster uses and remove the file from the other hosts; a host that comes "
        "from another cluster must be reset before it joins this one",
    )


def _damage(path: PurePosixPath, damaged: list[str]) -> Problem:
    return Problem(
        f"no host has a copy that can be read ({'; '.join(damaged)})",
        file=str(path),
        hint="bring the file back from a backup; if there never was a cluster, remove it",
    )


def _unpaired(found: Files, known: set[str | None]) -> list[Problem]:
    """Public halves without their private key; `known` are the files that have a problem already."""
    problems = []
    for public, private in PAIRS:
        if public not in found or str(private) in known:
            continue
        if private not in found:
            problems.append(
                Problem(
                    f"there is {public}, but its key is on no control-plane host",
                    file=str(private),
                    hint="bring the key back from a backup; if there never was a cluster, remove the public file",
                )
            )
        elif public_of(found[private]) not in public_keys(found[public]):
            problems.append(
                Problem(
                    f"it is not the key of {public}",
                    file=str(private),
                    hint="the two come from different clusters: bring the right ones back from a backup",
                )
            )
    return problems


def _derivable(path: PurePosixPath, found: Files) -> bool:
    """A certificate cannot be derived from its key, a public key can."""
    return path == paths.SERVICE_ACCOUNT_PUBLIC and paths.SERVICE_ACCOUNT_PRIVATE in found


def _require_no_cluster(survey: Survey, missing: list[PurePosixPath]) -> None:
    """Raises unless it is certain that nobody needs what is missing."""
    if survey.unread:
        raise PkiUnusable(
            f"{', '.join(survey.unread)} could not be asked, and no other host has all of the cluster's own keys",
            [Problem("is on none of the hosts that were asked", file=str(path)) for path in missing],
            hint="bring these hosts back, or restore the keys from a backup",
        )
    if survey.remains:
        where = "; ".join(f"{host}: {', '.join(found)}" for host, found in sorted(survey.remains.items()))
        paths_found = sorted({path for found in survey.remains.values() for path in found})
        raise PkiUnusable(
            f"there are remains of a cluster ({where}), but no control-plane host has all of its keys",
            [Problem("is on no control-plane host", file=str(path)) for path in missing],
            hint="restore the keys from a backup; to give that cluster up, run `kbootstrap reset`, or where it was"
            f" another tool's, on these hosts: rm -r {' '.join(paths_found)}",
        )


def _completed(found: Files, cluster_name: str, now: datetime, days: int) -> Pki:
    def authority(certificate: PurePosixPath, key: PurePosixPath, common_name: str) -> Authority:
        if certificate in found:
            return Authority(found[certificate], found[key])
        return create_authority(common_name, cluster_name, now, days, found.get(key))

    encryption = found.get(paths.ENCRYPTION_CONFIG)
    return Pki(
        kubernetes=authority(paths.CA_CERTIFICATE, paths.CA_KEY, KUBERNETES_CA),
        etcd=authority(paths.ETCD_CA_CERTIFICATE, paths.ETCD_CA_KEY, ETCD_CA),
        front_proxy=authority(paths.FRONT_PROXY_CA_CERTIFICATE, paths.FRONT_PROXY_CA_KEY, FRONT_PROXY_CA),
        service_account=_service_account(found),
        encryption=ensure_key(parse_encryption(encryption) if encryption else None),
    )


def _service_account(found: Files) -> KeyPair:
    private = found.get(paths.SERVICE_ACCOUNT_PRIVATE)
    if private is None:
        return create_key_pair()
    return KeyPair(found.get(paths.SERVICE_ACCOUNT_PUBLIC) or public_of(private), private)
