"""The content of user kubeconfigs."""

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import yaml

from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.operations.certificates import kubeconfig as workflow
from kbootstrap.operations.certificates.kubeconfig import KubeconfigOptions, find_ca, make_kubeconfig
from kbootstrap.pki import paths
from kbootstrap.pki.certificate import issued_by, parse_certificate
from kbootstrap.pki.kubeconfig import parse_credentials
from tests.support.access_world import CA, CLUSTER
from tests.support.fakes import FakeConnection

OPTIONS = KubeconfigOptions("ada", ("readers",), timedelta(hours=8))


def test_certificate_is_signed_by_the_ca_for_the_requested_lifetime() -> None:
    text, record = make_kubeconfig(CLUSTER, CA, OPTIONS, direct=True)
    has = parse_credentials(text.encode())
    details = parse_certificate(has.certificate)
    assert has.server == "https://198.18.0.100:6443"
    assert issued_by(has.certificate, CA)
    assert details.spec.client
    assert timedelta(hours=7) < details.not_after - datetime.now(UTC) < timedelta(hours=9)
    assert datetime.fromisoformat(record.expires) == details.not_after


@pytest.mark.parametrize(
    ("options", "direct", "subject", "impersonated"),
    [
        (OPTIONS, True, ("ada", ("readers", "kbootstrap:kubeconfig:ID")), (None, None)),
        (OPTIONS, False, ("kbootstrap:ada:ID", ()), ("ada", ["readers"])),
        (replace(OPTIONS, user="鲁" * 30, groups=()), False, (f"kbootstrap:{'鲁' * 14}:ID", ()), ("鲁" * 30, [])),
        (replace(OPTIONS, groups=(), admin=True), True, ("kbootstrap:ada:ID", ()), (None, None)),
        (replace(OPTIONS, revocable=False), True, ("ada", ("readers",)), (None, None)),
    ],
)
def test_the_subject_of_each_kind_of_kubeconfig(
    options: KubeconfigOptions, direct: bool, subject: object, impersonated: object
) -> None:
    text, record = make_kubeconfig(CLUSTER, CA, options, direct=direct)
    spec = parse_certificate(parse_credentials(text.encode()).certificate).spec
    user = yaml.safe_load(text)["users"][0]["user"]
    assert spec.common_name == record.identity
    name, *groups = (one.replace(record.id, "ID") for one in (spec.common_name, *spec.organizations))
    assert (name, tuple(groups)) == subject
    assert (user.get("as"), user.get("as-groups")) == impersonated


def test_the_ca_is_read_from_any_host_that_has_it(monkeypatch: pytest.MonkeyPatch) -> None:
    def read(connection: FakeConnection, _facts: Any) -> Facts:
        contents = {paths.CA_CERTIFICATE: CA.certificate, paths.CA_KEY: CA.key}
        return Facts(
            {
                PathState(path): PathStat("file", content=content) if connection.name == "cp2" else ABSENT
                for path, content in contents.items()
            }
        )

    monkeypatch.setattr(workflow, "read_facts", read)
    assert find_ca({name: FakeConnection(name) for name in ("cp1", "cp2")}) == CA
