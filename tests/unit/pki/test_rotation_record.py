"""The stages of a rotation, as any run derives them from whatever a killed one left on the hosts."""

import ssl
from contextlib import suppress
from datetime import timedelta

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kbootstrap.errors import PkiUnusable
from kbootstrap.pki import paths
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.digests import key_ids
from kbootstrap.pki.encryption import IDENTITY, Encryption, Provider, new_secret, secretbox
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.keys import type_of
from kbootstrap.pki.recover import KEY_FILES
from kbootstrap.pki.replacement import begin_rotation, stranded_before
from kbootstrap.pki.rotation import with_new_key
from kbootstrap.pki.rotation_record import PAIRS, Key, Stage
from kbootstrap.pki.spec import CertificateSpec
from tests.support.rotations import BEFORE, DONE, DROP, NOW, STAGES, SWITCH, TRUST, files, recover, stages


@pytest.mark.parametrize(("public", "private"), PAIRS.values())
def test_both_keys_are_trusted_before_the_new_one_signs_and_until_the_old_one_is_dropped(public, private):
    old, new = (key_ids(files(pki)[public]) for pki in (BEFORE, DONE))
    assert old != new
    assert [key_ids(files(pki)[public]) for pki in (TRUST, SWITCH, DROP)] == [old + new, old + new, new]
    assert [files(pki)[private] for pki in (TRUST, SWITCH)] == [files(BEFORE)[private], files(DONE)[private]]


@pytest.mark.parametrize("key", PAIRS)
def test_one_key_is_rotated_alone(key):
    after = files(stages(BEFORE, key)[-1])
    assert {path for path, content in files(BEFORE).items() if after[path] != content} == set(PAIRS[key])


@given(st.integers(1, len(Stage)), st.lists(st.sets(st.sampled_from(KEY_FILES)), min_size=3, max_size=3))
def test_any_partly_written_stage_is_completed(stage, written):
    before, after = files(STAGES[stage - 1]), files(STAGES[stage])
    written[1].add(paths.ROTATION)  # the record is written first
    assert files(recover(*(before | {path: after[path] for path in done} for done in written))) == after


def test_a_finished_rotation_leaves_no_private_key_in_the_record():
    assert b"PRIVATE" in SWITCH.rotation.content
    assert b"PRIVATE" not in DONE.rotation.content
    assert not DONE.rotation.encryption_secret
    assert "PRIVATE" not in repr(SWITCH)


@pytest.mark.parametrize("stale", [BEFORE, TRUST, SWITCH])
def test_retired_keys_on_most_hosts_or_in_a_backup_do_not_come_back(stale):
    assert files(recover(files(stale), files(stale), files(DONE))) == files(DONE)


@pytest.mark.parametrize("other", STAGES[1:])
def test_the_record_of_another_cluster_replaces_no_key(other):
    own = files(create_pki("demo", NOW, 3650))
    with pytest.raises(PkiUnusable, match="inconsistent"):
        recover(own, own, files(other))


def test_a_damaged_record_is_not_taken_for_none():
    damaged = {**files(SWITCH), paths.ROTATION: SWITCH.rotation.content[:-40]}
    assert files(recover(damaged, files(SWITCH))) == files(SWITCH)
    with pytest.raises(PkiUnusable, match=r"rotation\.json"):
        recover(damaged)


def test_an_expired_ca_is_replaced_at_once():
    _, trust, *_, done = stages(create_pki("demo", NOW - timedelta(days=20), 10), "ca")
    assert trust.kubernetes == done.kubernetes
    assert stranded_before(trust.rotation, NOW) is None


def accepts(trusted, server_ca, directory):
    """Whether OpenSSL, with the `trusted` CA alone, accepts a server that `server_ca` certified."""
    certificate, key = issue_certificate(server_ca, CertificateSpec("api", names=("api",), server=True), NOW, 1)
    (directory / "server.pem").write_bytes(certificate + server_ca.chain + key)
    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(directory / "server.pem")
    checking = ssl.create_default_context(cadata=trusted.certificate.decode())
    checking.verify_flags |= ssl.VERIFY_X509_STRICT
    there, back = ssl.MemoryBIO(), ssl.MemoryBIO()
    client, server = (
        checking.wrap_bio(back, there, server_hostname="api"),
        serving.wrap_bio(there, back, server_side=True),
    )
    for side in (client, server):
        with suppress(ssl.SSLWantReadError):
            side.do_handshake()
    try:
        client.do_handshake()
    except ssl.SSLCertVerificationError:
        return False
    return True


def test_clients_that_trust_only_the_previous_ca_accept_the_servers(tmp_path):
    later = NOW + timedelta(seconds=1)
    _, trust, *_, again = stages(DONE, "ca", later)
    assert [accepts(pki.kubernetes, again.kubernetes, tmp_path) for pki in (BEFORE, DONE, again)] == [False, True, True]
    assert accepts(BEFORE.kubernetes, trust.kubernetes, tmp_path)
    assert not accepts(DONE.kubernetes, BEFORE.kubernetes, tmp_path)
    assert again.kubernetes.chain.count(b"BEGIN") == 1
    assert [stranded_before(pki.rotation, later) for pki in (TRUST, trust, again)] == [None, NOW, None]


def test_a_supplied_ca_is_not_cross_signed():
    supplied, later = create_ca("company", "demo", NOW, 100), NOW + timedelta(days=1)
    _, trust, *_, done = stages(DONE, "ca", supplied={Key.CA: supplied})
    assert stranded_before(trust.rotation, later) == later
    assert (done.kubernetes, done.kubernetes.chain) == (supplied, b"")


OLD, OLDER, NEW = secretbox(new_secret()), Provider("aescbc", "key1", new_secret()), secretbox(new_secret())
KMS = Provider("kms", "vault")


@pytest.mark.parametrize(
    ("before", "trust", "switch", "drop"),
    [
        ((OLD, OLDER, IDENTITY), (OLD, NEW, OLDER, IDENTITY), (NEW, OLD, OLDER, IDENTITY), (NEW, IDENTITY)),
        ((IDENTITY, OLD), (IDENTITY, NEW, OLD), (IDENTITY, NEW, OLD), (IDENTITY, NEW)),
        ((KMS, OLD), (KMS, NEW, OLD), (KMS, NEW, OLD), (KMS, NEW)),
    ],
)
def test_the_stages_of_an_encryption_key(before, trust, switch, drop):
    config = Encryption({"secrets": before, "events": (IDENTITY,)})
    for stage, wanted in zip(Stage, (trust, switch, drop), strict=False):
        config = with_new_key(config, NEW, stage)
        assert config.rules == {"secrets": wanted, "events": (IDENTITY,)}
        assert with_new_key(config, NEW, stage) is config


@pytest.mark.parametrize(
    ("old", "asked", "new"), [(None, None, "rsa"), ("ecdsa", None, "ecdsa"), ("ecdsa", "rsa", "rsa")]
)
def test_the_service_account_key_keeps_its_type_unless_one_is_named(old, asked, new):
    record = begin_rotation(create_pki("demo", NOW, 3650, old), "service-account", {}, "demo", NOW, 3650, asked)
    assert type_of(record.pairs[Key.SERVICE_ACCOUNT].key) == new
