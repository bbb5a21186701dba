"""Steps that extend the certificates that a host has, and change nothing else."""

import base64
from collections.abc import Sequence
from dataclasses import dataclass, replace
from datetime import datetime, timedelta
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.installed.renewal import WrittenSinceStart
from kbootstrap.facts.system.paths import PathState
from kbootstrap.facts.system.units import STAMPS, UnitState, inputs_digest
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import is_out_of_date, parse_certificates, reissue_reasons, served_chain
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from kbootstrap.shell import Script, sh
from kbootstrap.steps.certificate import describe_issuance
from kbootstrap.steps.step import Change, Paths, ServingStep, fingerprint, write_file
from kbootstrap.steps.unit import Unit


@dataclass(frozen=True, slots=True)
class RenewedCertificate:
    """A step that renews the certificate or kubeconfig at `path` when it is due, with the same names and key.

    Keeping the key makes the change one atomic write. The host decides what is in the file, so only a certificate that
    `ca` has signed, and whose key the host has, is renewed; and only for `groups`, if they are set.
    """

    path: PurePosixPath
    ca: CA
    days: int
    renew_before: timedelta
    now: datetime
    groups: frozenset[str] | None = None

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.path), PathState(self.path.with_suffix(".key")))

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        file, key_file = (facts[fact] for fact in self.needs())
        embedded = parse_credentials(file.content)
        old, key = (embedded.certificate, embedded.key) if embedded.certificate else (file.content, key_file.content)
        actual = next(iter(parse_certificates(old)), None)
        if actual is None or not (self.groups is None or self.groups.issuperset(actual.spec.organizations)):
            return None
        ca = replace(self.ca, chain=b"")  # the file keeps its own chain
        other_defects = reissue_reasons(actual.spec, old, key, ca, actual.not_before, timedelta())
        reasons = reissue_reasons(actual.spec, old, key, ca, self.now, self.renew_before)
        if other_defects or not reasons:
            return None
        new, _ = issue_certificate(ca, actual.spec, self.now, self.days, key)
        if embedded.certificate:
            content = file.content.replace(base64.b64encode(old), base64.b64encode(new))
        else:
            content = new + served_chain(ca, old)
        return Change(
            title=f"renew certificate {self.path}",
            script=write_file(self.path, content, *file.permissions),
            fingerprint=fingerprint("renew", self.path, actual.spec, self.days),
            diff=describe_issuance(reasons, new),
            paths=frozenset({self.path}),
            ends_outage=actual.spec.server and is_out_of_date(old, self.now),
        )


@dataclass(frozen=True, slots=True)
class RestartForCredentials(ServingStep):
    """A step that restarts or reloads a running unit only if it has not loaded its current `credentials`."""

    unit: Unit
    credentials: tuple[PurePosixPath, ...]

    def needs(self) -> Sequence[Fact[Any]]:
        return (UnitState(self.unit.name, self.unit.inputs), WrittenSinceStart(self.unit.name, self.credentials))

    def serves(self, facts: Facts) -> bool:
        return self.unit.serves(facts)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        state, written = self.needs()
        if not facts[state].running or (touched.isdisjoint(self.credentials) and not facts[written]):
            return None
        return self.unit.diff(Facts({state: replace(facts[state], enabled="enabled")}), touched)  # do not enable it


@dataclass(frozen=True, slots=True)
class ReloadedCredentials:
    """A step that gives a running unit its renewed certificates with the command `reload`, instead of a restart."""

    unit: Unit
    reload: Script

    def needs(self) -> Sequence[Fact[Any]]:
        return self.unit.needs()

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        name, inputs = self.unit.name, self.unit.inputs
        state = facts[UnitState(name, inputs)]
        is_current = state.stamp == state.inputs  # false also after a run that was killed before this step
        if not state.running or (is_current and touched.isdisjoint(inputs)):
            return None
        stamp = sh(t'\nstamp=$({inputs_digest(inputs)})\nprintf "%s\\n" "$stamp" >{STAMPS / name}')
        return Change(
            title=f"reload the certificates of {name}",
            script=self.reload + (stamp if is_current else Script()),
            fingerprint=fingerprint("reload certificates", name, *inputs),
        )
