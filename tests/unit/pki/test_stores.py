"""The credential of the stores of metrics and logs, through a rotation."""

from kbootstrap.masking.text import mask
from kbootstrap.pki.rotation_record import Key
from kbootstrap.pki.stores import StoreCredential, accepted_credentials
from tests.support.rotations import BEFORE, DONE, STAGES, stages

OLD, NEW = (StoreCredential.of(pki.kubernetes.key) for pki in (BEFORE, DONE))


def test_the_new_one_is_accepted_before_it_is_used_and_the_old_one_until_it_is_dropped():
    assert OLD != NEW
    assert [*map(accepted_credentials, STAGES)] == [(OLD,), (OLD, NEW), (NEW, OLD), (NEW,), (NEW,)]
    assert OLD.seed.encode() not in DONE.rotation.content


def test_other_rotations_keep_it():
    assert {accepted_credentials(pki) for pki in stages(BEFORE, Key.ETCD_CA)} == {(OLD,)}


def test_the_secrets_differ_and_are_masked():
    secrets = {OLD.token, OLD.sender_token, OLD.exporter_password("cp1"), OLD.exporter_password("w1")}
    assert len(secrets) == 4
    assert {mask(f"sent {secret}") for secret in secrets} == {"sent ***"}
    assert OLD.seed not in repr(OLD)
