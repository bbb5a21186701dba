import random
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from functools import cache
from pathlib import PurePosixPath

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa
from hypothesis import assume, given
from hypothesis import strategies as st

from kbootstrap.errors import PkiUnusable
from kbootstrap.pki import paths
from kbootstrap.pki.ca import Pki
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.digests import public_keys
from kbootstrap.pki.files import pki_files
from kbootstrap.pki.keys import public_key_of
from kbootstrap.pki.recover import PKI_PATHS, PkiScan, recover_pki
from kbootstrap.pki.rotation_record import PAIRS

NOW = datetime(2026, 8, 1, tzinfo=UTC)
PKI, OTHER = (create_pki("demo", NOW, 3650) for _ in range(2))
WRITTEN = {file.path: file.content for file in pki_files(PKI)}
FOREIGN = {file.path: file.content for file in pki_files(OTHER)}
ORDER = tuple(WRITTEN)
Hosts = dict[str, dict[PurePosixPath, bytes]]

hosts = st.integers(1, 3).map(lambda count: [f"cp{number + 1}" for number in range(count)])
prefixes = hosts.flatmap(
    lambda names: st.fixed_dictionaries({name: st.integers(0, len(ORDER)).map(lambda n: ORDER[:n]) for name in names})
)
subsets = hosts.flatmap(lambda names: st.fixed_dictionaries({name: st.sets(st.sampled_from(ORDER)) for name in names}))


@pytest.fixture(autouse=True, scope="module")
def one_new_rsa_key():
    """Generating a key for each example would take most of the time. This one differs from those above."""
    with pytest.MonkeyPatch.context() as patches:
        patches.setattr(rsa, "generate_private_key", cache(rsa.generate_private_key))
        yield


def recover(files: Mapping[str, Mapping[PurePosixPath, bytes]], now: datetime = NOW) -> Pki | None:
    return recover_pki(PkiScan(files), "demo", now, 3650)


def agrees(pki: Pki, files: Mapping[str, Mapping[PurePosixPath, bytes]]) -> bool:
    own = {file.path: file.content for file in pki_files(pki)}
    return all(own[path] == content for has in files.values() for path, content in has.items())


def is_complete(pki: Pki) -> bool:
    own = {file.path: file.content for file in pki_files(pki)}
    return all(public_key_of(own[private]) in public_keys(own[public]) for public, private in PAIRS.values())


def test_the_paths_are_the_same() -> None:
    assert set(ORDER) == set(PKI_PATHS)


@given(prefixes, st.data())
def test_a_first_run_killed_anywhere_converges(
    written: dict[str, tuple[PurePosixPath, ...]], data: st.DataObject
) -> None:
    """Two runs die, each anywhere on each host; every host then has files of one Pki only."""
    files: Hosts = {name: {path: WRITTEN[path] for path in has} for name, has in written.items()}
    pki = recover(files)
    if not any(files.values()):
        assert pki is None
        return
    assert pki is not None
    assert agrees(pki, files)
    assert is_complete(pki)
    for name in files:
        progress = data.draw(st.integers(0, len(ORDER)), label=f"{name} reached")
        files[name].update({file.path: file.content for file in pki_files(pki)[:progress]})
    again = recover(files, NOW + timedelta(hours=1))
    assert again is not None
    assert agrees(again, files)
    assert is_complete(again)


@given(subsets)
def test_any_subset_converges_or_lacks_a_key(written: dict[str, set[PurePosixPath]]) -> None:
    files: Hosts = {name: {path: WRITTEN[path] for path in has} for name, has in written.items()}
    everywhere = set().union(*written.values())
    assume(everywhere)
    if any(public in everywhere and private not in everywhere for public, private in PAIRS.values()):
        with pytest.raises(PkiUnusable):
            recover(files)
        return
    pki = recover(files)
    assert pki is not None
    assert agrees(pki, files)
    assert is_complete(pki)


@given(subsets, st.sampled_from(["remains", "unread"]))
def test_nothing_is_generated_for_a_cluster_that_may_exist(written: dict[str, set[PurePosixPath]], sign: str) -> None:
    """With cluster remnants or an unreachable host, the result is either exactly the existing PKI or an error."""
    files = {name: {path: WRITTEN[path] for path in has} for name, has in written.items()}
    scan = (
        PkiScan(files, remnants={"cp1": ("/var/lib/etcd/member",)})
        if sign == "remains"
        else PkiScan(files, unreachable=("cp9",))
    )
    if set(ORDER) - {paths.SERVICE_ACCOUNT_PUBLIC} <= set().union(*written.values()):
        assert recover_pki(scan, "demo", NOW, 3650) == PKI
    else:
        with pytest.raises(PkiUnusable) as raised:
            recover_pki(scan, "demo", NOW, 3650)
        assert raised.value.hint or all(problem.hint for problem in raised.value.problems)


@pytest.mark.parametrize(("public", "private"), PAIRS.values())
def test_a_foreign_pair_is_refused_and_half_of_one_is_repaired(public: PurePosixPath, private: PurePosixPath) -> None:
    for path in (public, private):
        assert recover({"cp1": {**WRITTEN, path: FOREIGN[path]}, "cp2": WRITTEN}) == PKI
    foreign = {**WRITTEN, public: FOREIGN[public], private: FOREIGN[private]}
    with pytest.raises(PkiUnusable) as raised:
        recover({"cp1": WRITTEN, "cp2": WRITTEN, "cp3": foreign})
    assert [problem.file for problem in raised.value.problems] == [str(public), str(private)]
    for problem in raised.value.problems:
        assert "cp1, cp2: " in problem.message
        assert "cp3: " in problem.message
        assert problem.hint
        assert "PRIVATE" not in problem.message


@pytest.mark.filterwarnings("ignore")
@pytest.mark.parametrize("path", ORDER, ids=str)
def test_one_changed_byte_on_one_host_is_repaired(path: PurePosixPath) -> None:
    dice, content = random.Random(1), WRITTEN[path]
    for at in dice.sample(range(len(content)), 60):
        garbled = content[:at] + bytes([dice.choice(b"Az09+/ \0\xff")]) + content[at + 1 :]
        found = recover({"cp1": {**WRITTEN, path: garbled}, "cp2": WRITTEN, "cp3": WRITTEN})
        assert found is not None
        assert found.encryption.providers("secrets")[0] == PKI.encryption.providers("secrets")[0]
        assert replace(found, encryption=PKI.encryption) == PKI


@pytest.mark.parametrize(("public", "private"), PAIRS.values())
def test_a_key_of_another_certificate_is_refused(public: PurePosixPath, private: PurePosixPath) -> None:
    with pytest.raises(PkiUnusable) as raised:
        recover({"cp1": {**WRITTEN, private: FOREIGN[private]}})
    assert [problem.file for problem in raised.value.problems] == [str(private)]


def test_all_problems_are_reported_at_once() -> None:
    with pytest.raises(PkiUnusable) as raised:
        recover({"cp1": WRITTEN, "cp2": FOREIGN})
    assert {problem.file for problem in raised.value.problems} == {
        str(path) for pair in PAIRS.values() for path in pair
    }


@pytest.mark.parametrize("path", ORDER)
def test_damaged_copies_are_replaced_and_empty_ones_ignored(path: PurePosixPath) -> None:
    for content in (b"", b"\n", b"junk", WRITTEN[path][:40]):
        assert recover({"cp1": {**WRITTEN, path: content}, "cp2": WRITTEN}) == PKI
    with pytest.raises(PkiUnusable, match="inconsistent"):
        recover({"cp1": {**WRITTEN, path: b"junk"}})


def test_turning_encryption_off_keeps_the_key() -> None:
    plain = {**WRITTEN, paths.ENCRYPTION_CONFIG: PKI.encryption.with_encryption(encrypt=False).content}
    found = recover({"cp1": plain, "cp2": WRITTEN})
    assert found is not None
    assert found.encryption.with_encryption(encrypt=True) == PKI.encryption


def test_the_keys_of_a_running_apiserver_repair_the_only_file() -> None:
    running = {paths.RUNNING_ENCRYPTION_CONFIG: PKI.encryption.content}
    assert recover({"cp1": {**WRITTEN, **running, paths.ENCRYPTION_CONFIG: b"junk"}}) == PKI


def test_a_key_of_a_host_that_leaves_the_control_plane_stays() -> None:
    found = recover_pki(PkiScan({"cp1": WRITTEN}, former_configs={"w1": OTHER.encryption.content}), "demo", NOW, 1)
    assert found is not None
    own, other = (pki.encryption.providers("secrets")[0] for pki in (PKI, OTHER))
    assert found.encryption.providers("secrets")[:2] == (own, other)


@pytest.mark.parametrize(("public", "private"), PAIRS.values())
def test_a_bundle_is_accepted_in_any_order(public: PurePosixPath, private: PurePosixPath) -> None:
    for key in (WRITTEN[private], FOREIGN[private]):
        files = {**WRITTEN, public: WRITTEN[public] + FOREIGN[public], private: key}
        found = recover({"cp1": files, "cp2": files, "cp3": {**files, public: files[public][:-60]}})
        assert found is not None
        assert agrees(found, {"cp1": files})


def test_no_host_and_no_file() -> None:
    assert recover({}) is None
    assert recover({"cp1": {}}) is None


def test_writing_order_puts_keys_first() -> None:
    for public, private in PAIRS.values():
        assert ORDER.index(private) < ORDER.index(public)
