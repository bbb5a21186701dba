"""A step that writes a kubeconfig on a host and renews its client certificate."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import PurePosixPath
from typing import Any

from kbootstrap.facts.fact import Fact, Facts
from kbootstrap.facts.system.paths import PathState
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import kubeconfig_text, parse_credentials
from kbootstrap.steps.certificate import CertificateStep, describe_issuance, effects_of_issuance
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Change, Paths, fingerprint, write_file


@dataclass(frozen=True, slots=True)
class Kubeconfig(CertificateStep):
    """A kubeconfig that embeds the CA certificate, a client certificate that matches `spec`, and its key.

    The existing certificate and key are kept while valid, so changing the server does not reissue them.
    """

    path: PurePosixPath
    server_url: str
    cluster_name: str
    user: str
    mode: int = 0o600

    def needs(self) -> Sequence[Fact[Any]]:
        return (PathState(self.path),)

    def diff(self, facts: Facts, touched: Paths) -> Change | None:
        current = parse_credentials(facts[PathState(self.path)].content)
        if reasons := self._defects(current.certificate, current.key):
            return self._issue(reasons)
        text = self._render(current.certificate, current.key)
        rewrite = File(self.path, text, self.mode, self.owner, self.group, secret=True).diff(facts, touched)
        if rewrite is None:
            return None
        lines = [rewrite.diff]  # masked, so summarize the differences
        if current.server != self.server_url:
            lines.append(f"server: {current.server} -> {self.server_url}")
        if current.ca != self.ca.certificate:
            lines.append("the CA certificate has changed")
        return replace(rewrite, fingerprint=self._fingerprint("write"), diff="\n".join(lines))

    def _issue(self, reasons: tuple[str, ...]) -> Change:
        certificate, key = issue_certificate(self.ca, self.spec, self.now, self.days)
        return Change(
            title=f"issue kubeconfig {self.path}",
            script=write_file(self.path, self._render(certificate, key), self.mode, self.owner, self.group),
            fingerprint=self._fingerprint("issue"),
            diff="\n".join((describe_issuance(reasons, certificate), f"server: {self.server_url}")),
            paths=frozenset({self.path}),
            effects=effects_of_issuance(reasons),
        )

    def _render(self, certificate: bytes, key: bytes) -> bytes:
        return kubeconfig_text(
            server_url=self.server_url,
            cluster_name=self.cluster_name,
            user=self.user,
            ca=self.ca.certificate,
            certificate=certificate,
            key=key,
        ).encode()

    def _fingerprint(self, action: str) -> str:
        wanted = (self.path, self.server_url, self.cluster_name, self.user, self.spec, self.days)
        return fingerprint("kubeconfig", action, *wanted, self.owner, self.group, self.mode)
