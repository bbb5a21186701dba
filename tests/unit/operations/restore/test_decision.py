"""The decision of `restore`, its undo and `recover`, over every state of the hosts and every request."""

from dataclasses import replace
from itertools import product

import pytest

from kbootstrap.operations.restore.decision import (
    Action,
    Decision,
    Observed,
    RecoveryWanted,
    RestoreWanted,
    UndoWanted,
    next_action,
)
from kbootstrap.operations.restore.earlier import Earlier, Progress
from kbootstrap.records.restore_record import RestoreRecord

NONE, BOTH = frozenset(), (False, True)
EARLIER = [
    Earlier(
        RestoreRecord(backup="b1", run="r", began="", revision=7, request=request, survivor=survivor),
        progress,
        NONE,
        NONE,
        NONE,
        taken,
    )
    for progress, taken, request, survivor in product(Progress, BOTH, ("", "latest", "b2"), ("", "cp1"))
]
STATES = [Observed(*values) for values in product((None, *EARLIER), BOTH, BOTH)]
RESTORES = [
    RestoreWanted(*values) for values in product(("", "latest"), (None, "", "b0 --to 3"), (None, "latest", "b2"))
]
RECOVERIES = [RecoveryWanted(survivor) for survivor in (None, "cp1", "cp2")]


def decisions(requests):
    return [(state, state.earlier, wanted, next_action(state, wanted)) for state, wanted in product(STATES, requests)]


def resumes_the_same(wanted):
    return wanted.resumed is not None and (not wanted.selected or wanted.selected_before in (None, wanted.selected))


def test_each_command_has_its_own_actions():
    assert [
        {decision.action for *_, decision in decisions(requests)} for requests in (RESTORES, [UndoWanted()], RECOVERIES)
    ] == [
        {Action.RESTORE, Action.COMPLETE, Action.REFUSE_PARTLY_UNDONE},
        {Action.UNDO, Action.DISCARD, Action.REFUSE_NOTHING_TO_UNDO},
        {Action.RECOVER, Action.COMPLETE},
    ]


def test_only_resume_completes_a_restore_whose_data_is_gone():
    for _, earlier, wanted, decision in decisions(RESTORES):
        has_its_data = bool(earlier and earlier.is_taken_over and earlier.is_replaced and resumes_the_same(wanted))
        assert (decision.action == Action.COMPLETE) == has_its_data, (earlier, wanted)


def served(request, revision=None):
    record = RestoreRecord(backup="b1", run="r", began="", revision=revision, request=request)
    return Earlier(record, Progress.REPLACED, NONE, NONE, frozenset({"cp1"}), is_taken_over=True)


@pytest.mark.parametrize(
    ("earlier", "selected", "found", "action"),
    [
        (served("b1"), "b1", "", Action.COMPLETE),
        (served("latest"), "b1", "", Action.COMPLETE),
        (served("b1"), "latest", "b1", Action.COMPLETE),
        (served("latest"), "latest", "", Action.RESTORE),  # the backup must be opened first
        (served("latest"), "latest", "b1", Action.COMPLETE),
        (served("latest"), "latest", "b2", Action.RESTORE),
        (served("latest"), "latest", "b2 --to 9", Action.COMPLETE),
        (served("latest", 7), "latest", "", Action.COMPLETE),
        (served("latest", 7), "b1", "b1", Action.RESTORE),
        (served("latest --to 10m ago", 7), "latest --to 10m ago", "", Action.COMPLETE),
        (served("latest --to 10m ago", 7), "latest --to rev:7", "b1 --to 7", Action.COMPLETE),
        (served("latest --to 10m ago", 7), "latest --to 20m ago", "b1 --to 5", Action.RESTORE),
        (served("latest --to 10m ago", 7), "latest", "b1 --to 9", Action.RESTORE),
        (served("b1"), "b2", "b2", Action.RESTORE),
        (replace(served("b1"), is_taken_over=False), "b1", "b1", Action.RESTORE),
    ],
)
def test_a_restore_of_the_same_data_completes_the_one_that_has_served(earlier, selected, found, action):
    wanted = RestoreWanted(selected, selected_before=earlier.record.request, found=found)
    decision = next_action(Observed(earlier, takes_over=True), wanted)
    assert decision == Decision(action, earlier.record.arguments if action == Action.COMPLETE else "")


@pytest.mark.parametrize(("selected_before", "action"), [("b1", Action.COMPLETE), (None, Action.RESTORE)])
def test_a_finished_restore_is_completed_only_if_its_own_operation_is_open(selected_before, action):
    observed = Observed(replace(served("b1"), progress=Progress.FINISHED), takes_over=True)
    assert next_action(observed, RestoreWanted("b1", selected_before=selected_before)).action == action


def test_resume_does_not_continue_a_restore_that_is_being_undone():
    for _, earlier, wanted, decision in decisions(RESTORES):
        is_undoing = bool(earlier and earlier.is_taken_over and earlier.progress == Progress.UNDOING)
        assert (decision.action == Action.REFUSE_PARTLY_UNDONE) == (is_undoing and resumes_the_same(wanted))


def test_an_interrupted_restore_keeps_its_moment_unless_other_data_is_selected():
    for _, earlier, wanted, decision in decisions(RESTORES):
        if decision.action != Action.RESTORE:
            continue
        if resumes_the_same(wanted) and wanted.resumed:
            assert decision.target == "b0 --to 3"
        elif earlier and earlier.progress == Progress.HALTED and earlier.record.request == wanted.selected == "latest":
            assert decision.target == "b1 --to 7"
        else:
            assert decision == Decision(Action.RESTORE)


def test_the_undo_of_an_unfinished_restore_never_reverts_the_one_before_it():
    for state, earlier, _, decision in decisions([UndoWanted()]):
        is_in_use_from_before = earlier and earlier.is_replaced and not earlier.is_taken_over
        if state.takes_over and (earlier is None or is_in_use_from_before):
            assert decision.action == Action.DISCARD
        else:
            assert decision.action == (Action.UNDO if earlier else Action.REFUSE_NOTHING_TO_UNDO)


def test_recover_completes_only_its_own_recovery_and_only_with_a_leader():
    for state, earlier, wanted, decision in decisions(RECOVERIES):
        is_own = earlier and earlier.is_taken_over and earlier.record.survivor and wanted.survivor != "cp2"
        assert (decision.action == Action.COMPLETE) == bool(is_own and earlier.is_replaced and state.has_leader)
