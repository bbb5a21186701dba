"""What the control plane gets when encryption keys are rotated or ca.crt is a bundle."""

from dataclasses import replace

import pytest

from kbootstrap.components.control_plane.kube_apiserver import token_issuer
from kbootstrap.components.control_plane.kube_controller_manager import UNIT, kube_controller_manager
from kbootstrap.components.control_plane.pki import key_files
from kbootstrap.components.service import unit_path
from kbootstrap.errors import PkiUnusable
from kbootstrap.pki import paths
from kbootstrap.pki.ca import CA
from kbootstrap.pki.certificate import issued_by
from kbootstrap.pki.encryption import ensure_key, parse_encryption
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.rotation import add_readers
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.step import Step
from tests.support.golden import contexts
from tests.support.rollouts import ctx as cluster

CONTEXT = contexts.ctx(cluster(3, 1), "cp1")
OLD_CA, NEW_CA = (create_ca("kubernetes-ca", "demo", contexts.NOW, 3650) for _ in range(2))


def content(steps: list[Step], path: object) -> bytes:
    [found] = [step.content for step in steps if isinstance(step, File) and step.path == path]
    return found


def test_a_new_encryption_key_is_used_only_after_a_second_restart() -> None:
    old, new = CONTEXT.pki.encryption, ensure_key()
    loaded = dict.fromkeys(("cp1", "cp2", "cp3"), old)
    ctx = replace(CONTEXT, keys=replace(CONTEXT.pki, encryption=add_readers(new, old), loaded_encryption=loaded))
    assert parse_encryption(content(key_files(ctx), paths.ENCRYPTION_CONFIG)) == add_readers(old, new)
    assert parse_encryption(content(token_issuer(ctx), paths.ENCRYPTION_CONFIG)) == add_readers(new, old)
    assert token_issuer(replace(ctx, limit=frozenset({"cp1", "cp2"}))) == []
    assert token_issuer(CONTEXT) == []


@pytest.mark.parametrize("signer", [OLD_CA, NEW_CA], ids=["first", "second"])
def test_in_a_bundle_the_certificate_that_matches_the_key_signs(signer: CA) -> None:
    bundle = CA(OLD_CA.certificate + NEW_CA.certificate, signer.key)
    leaf, _ = issue_certificate(bundle, CertificateSpec("somebody", client=True), contexts.NOW, 1)
    assert issued_by(leaf, signer)
    assert issued_by(leaf, CA(bundle.certificate, b""))
    ctx = replace(CONTEXT, keys=replace(CONTEXT.pki, kubernetes=bundle))
    steps = [*key_files(ctx), *kube_controller_manager(ctx)]
    assert content(steps, paths.CA_SIGNER) == signer.certificate
    assert f"--cluster-signing-cert-file={paths.CA_SIGNER}" in content(steps, unit_path(UNIT)).decode()
    assert kube_controller_manager(CONTEXT)[-1] == Absent(paths.CA_SIGNER)


def test_a_damaged_ca_signs_nothing() -> None:
    with pytest.raises(PkiUnusable, match="damaged"):
        issue_certificate(CA(OLD_CA.certificate, NEW_CA.key), CertificateSpec("somebody"), contexts.NOW, 1)
