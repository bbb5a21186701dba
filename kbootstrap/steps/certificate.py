"""Steps that issue and renew a certificate and its key on a host."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import (
    OF_ANOTHER_CA,
    describe_purpose,
    is_out_of_date,
    parse_certificate,
    reissue_reasons,
    served_chain,
)
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.shell import joined, sh
from kbootstrap.steps.effects import Effect, SwitchesCa
from kbootstrap.steps.step import Change, Paths, fingerprint, write_file

CERTIFICATE_MODE = 0o644
KEY_MODE = 0o600


@dataclass(frozen=True, slots=True, kw_only=True)
class CertificateStep:
    """The base of steps that keep a certificate valid: it matches `spec` and is signed by the CA `ca`."""

    ca: CA
    spec: CertificateSpec
    days: int
    renew_before_days: int
    now: datetime
    since: datetime | None = None
    """Certificates issued before this time are reissued."""
    owner: str = "root"
    group: str = "root"

    def _defects(self, certificate: bytes, key: bytes) -> tuple[str, ...]:
        """Return the reasons to reissue a certificate and its key, both PEM."""
        renew_before = timedelta(days=self.renew_before_days)
        return reissue_reasons(self.spec, certificate, key, self.ca, self.now, renew_before, self.since)


@dataclass(frozen=True, slots=True)
class Certificate(CertificateStep):
    """A step that keeps a valid certificate file and its private key on a host.

    The certificate is reissued with a new key if fewer than `renew_before_days` remain or any field is wrong. Owner and
    mode are fixed without reissuing. The key is written first: if a run dies before writing the certificate, the pair
    does not match and the next run reissues it.
    """

    cert_path: PurePosixPath
    key_path: PurePosixPath

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.cert_path), PathState(self.key_path))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        certificate, key = facts[PathState(self.cert_path)], facts[PathState(self.key_path)]
        reasons = self._defects(certificate.content, key.content)
        if not reasons:
            return self._fix_permissions(certificate, key)
        new_certificate, new_key = issue_certificate(self.ca, self.spec, self.now, self.days)
        new_certificate += served_chain(self.ca, certificate.content) if self.spec.server else b""
        write_key = write_file(self.key_path, new_key, KEY_MODE, self.owner, self.group)
        write_certificate = write_file(self.cert_path, new_certificate, CERTIFICATE_MODE, self.owner, self.group)
        return Change(
            title=f"issue certificate {self.cert_path}",
            script=sh(t"{write_key}\n{write_certificate}"),
            fingerprint=self._fingerprint("issue"),
            diff=describe_issuance(reasons, new_certificate),
            paths=frozenset({self.cert_path, self.key_path}),
            ends_outage=self.spec.server and is_out_of_date(certificate.content, self.now),
            effects=effects_of_issuance(reasons),
        )

    def _fix_permissions(self, certificate: PathStat, key: PathStat) -> Change | None:
        """Return the change that fixes both files' owner and mode, if wrong. It has no `paths`, so nothing restarts."""
        files = ((self.cert_path, certificate, CERTIFICATE_MODE), (self.key_path, key, KEY_MODE))
        wrong = [(path, stat, mode) for path, stat, mode in files if stat.permissions != (mode, self.owner, self.group)]
        if not wrong:
            return None
        owner = f"{self.owner}:{self.group}"
        return Change(
            title=f"set permissions of certificate {self.cert_path}",
            script=joined(sh(t"chown {owner} {path}\nchmod {mode:04o} {path}") for path, _, mode in wrong),
            fingerprint=self._fingerprint("permissions"),
            diff="\n".join(
                f"{path}: {stat.owner}:{stat.group} {stat.mode:04o} -> {owner} {mode:04o}" for path, stat, mode in wrong
            ),
        )

    def _fingerprint(self, action: str) -> str:
        wanted = (self.cert_path, self.key_path, self.spec, self.days, self.owner, self.group)
        return fingerprint("certificate", action, *wanted, False)  # False: plans saved by released versions include it


def effects_of_issuance(reasons: Sequence[str]) -> frozenset[Effect]:
    """Return the effects of issuing a certificate for these reasons."""
    return frozenset({SwitchesCa()} if OF_ANOTHER_CA in reasons else ())


def describe_issuance(reasons: Sequence[str], certificate: bytes) -> str:
    """Describe why a certificate is issued and what it will contain."""
    details = parse_certificate(certificate)
    lines = [*reasons, f"for {describe_purpose(details.spec)}"]
    if names := (*details.spec.names, *details.spec.addresses):
        lines.append(f"names: {' '.join(map(str, names))}")
    return "\n".join((*lines, f"valid until {details.not_after:%Y-%m-%d}"))
