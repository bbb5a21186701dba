"""Diagnose the OIDC issuers and KMS plugins that apiservers cannot use."""

from collections.abc import Iterator

from kbootstrap.errors import Problem
from kbootstrap.grouping import grouped
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings


def diagnose_issuers(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report each issuer whose discovery document a control-plane host cannot fetch, or that has another URL."""
    failures = (
        (name, host, why) for host, runtime in status.host_runtimes.items() for name, why in runtime.issuers.items()
    )
    for name, same in grouped(failures, lambda failure: failure[0]).items():
        url, hosts = settings.authentication.issuers[name].url, ", ".join(host for _, host, _ in same)
        yield Problem.of(
            f"issuer {name}",
            "issuer-unusable",
            f"logins may fail, because {hosts} cannot use {url}: {same[0][2]}",
            f"check the issuer, then url and ca_file in authentication.issuers.{name}; the apiservers keep retrying",
        )


def diagnose_kms(status: Status, _: Settings) -> Iterator[Problem]:
    """Report each plugin that fails on a control-plane host."""
    for host, runtime in status.host_runtimes.items():
        for socket, why in runtime.kms.items():
            yield Problem.of(
                host,
                "kms-plugin-unusable",
                f"its apiserver needs the KMS plugin at {socket}: {why}",
                "start or repair the plugin; the apiserver then recovers without a restart. If its key is lost:"
                " `kbootstrap manual hardening the-kms-key-is-lost`",
            )
