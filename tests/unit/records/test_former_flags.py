"""Unfinished operations that an earlier release recorded are resumed with today's flags."""

import json

import pytest

from kbootstrap.cli.main import whole_command_line
from kbootstrap.records.record import Unfinished


@pytest.mark.parametrize(
    ("kind", "recorded", "current"),
    [
        ("upgrade", "upgrade --back --force", "upgrade --rollback --force"),
        ("restore", "restore --force", "restore --skip-validation"),
        ("rotate", "rotate ca --force", "rotate ca --ignore-dependents"),
        ("node replace", "node replace w1 --force", "node replace w1 --force"),
    ],
)
def test_a_recorded_command_gets_the_current_flags(kind, recorded, current):
    stored = json.dumps({"kind": kind, "arguments": recorded.split(), "rollback": recorded.split()})
    operation = Unfinished.model_validate_json(stored)
    assert operation.arguments == operation.rollback == tuple(current.split())
    command, words = whole_command_line(), current.split()
    while hasattr(command, "commands"):
        command = command.commands[words.pop(0)]
    assert command.make_context(kind, words).params
