"""The options that edit a backup's objects are refused if no API server reads them."""

from unittest.mock import Mock

import pytest

from kbootstrap.errors import InvalidInput
from kbootstrap.operations.restore.claims import choose_destination
from kbootstrap.operations.restore.workloads import plan_cronjobs


def run(*, dry_run):
    node = Mock()
    node.name = "w1"
    return Mock(cluster=Mock(nodes=[node]), dry_run=dry_run)


def test_a_restore_refuses_them():
    with pytest.raises(InvalidInput, match="--node: the backup's objects cannot be read"):
        choose_destination(run(dry_run=False), "w1", None)
    with pytest.raises(InvalidInput, match="--suspend-cronjobs: the backup's objects cannot be read"):
        plan_cronjobs(run(dry_run=False), Mock(), None, suspend=True)


def test_a_dry_run_goes_on():
    assert choose_destination(run(dry_run=True), "w1", None) is None
    assert plan_cronjobs(run(dry_run=True), None, None, suspend=True) == ([], [])
