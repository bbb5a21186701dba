"""Writing the backups' signers into an inventory."""

import json
from dataclasses import replace
from pathlib import Path

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.model.yaml.edit_signers import with_signers
from kbootstrap.pki.backup_signing import new_signing_key
from kbootstrap.records.signers import known_signers, record_signers
from tests.support.backup_world import trusting_cluster

BLOCK = "backup:  # daily\n    schedule: daily\n    recipients: [age1]  # mine\nhosts: {}\n"
JSON = json.dumps({"backup": {"recipients": ["age1"]}}, indent=1)


@pytest.mark.parametrize(
    ("text", "edited"),
    [
        (BLOCK, BLOCK.replace("    rec", "    signers: [A+, B/]\n    rec")),
        ("backup:\r\n  recipients:\r\n  - age1\r\n", "backup:\r\n  signers: [A+, B/]\r\n  recipients:\r\n  - age1\r\n"),
        ("backup: {recipients: [age1]}\n", "backup: {signers: [A+, B/], recipients: [age1]}\n"),
        (JSON, JSON.replace('"rec', '"signers": ["A+", "B/"], "rec')),
    ],
)
def test_the_line_is_added_and_removed_and_all_else_stays(text, edited):
    assert with_signers(text, ["A+", "B/"]) == edited == with_signers(with_signers(text, ["A+"]), ["A+", "B/"])
    assert with_signers(edited, []) == text


@pytest.mark.parametrize(
    ("text", "edited", "without"),
    [
        ("backup:\n  signers:\n  - A\n\n  - B\n  k: v\n", "backup:\n  signers: [C]\n  k: v\n", "backup:\n  k: v\n"),
        ("backup:\n  k: v\n  signers: [A,\n   B] # x\n", "backup:\n  k: v\n  signers: [C] # x\n", "backup:\n  k: v\n"),
        ("backup: {k: v, signers: [A]}\n", "backup: {k: v, signers: [C]}\n", "backup: {k: v}\n"),
    ],
)
def test_other_styles_of_the_list(text, edited, without):
    assert (with_signers(text, ["C"]), with_signers(text, [])) == (edited, without)


def test_an_edit_that_would_change_another_value_is_refused():
    with pytest.raises(InvalidInput):
        with_signers("vars: &shared\n  recipients: [age1]\nbackup: *shared\n", ["A"])


@pytest.mark.parametrize("mode", [0o444, None])
def test_an_inventory_that_is_read_only_or_no_file_stays_and_this_machine_remembers(tmp_path, monkeypatch, mode):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    file, key, notes = tmp_path / "inventory.yml", new_signing_key(), []
    file.write_text(BLOCK)
    file.chmod(mode or 0o600)
    cluster = replace(trusting_cluster(()), file=file if mode else Path("/dev/null"))
    record_signers(cluster, key, notes.append)
    assert (file.read_text(), known_signers(cluster)) == (BLOCK, {key.signer})
    assert [note.text.endswith(f"signers: [{key.signer}]") for note in notes] == [True]
