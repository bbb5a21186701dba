import gc

import pytest

from kbootstrap.cli.main import COLLECT_AFTER
from tests.support.simulated.clusters import running


@pytest.fixture
def sim():
    return running()


@pytest.fixture(autouse=True, scope="module")
def collecting_as_the_command_does():
    former = gc.get_threshold()
    gc.set_threshold(COLLECT_AFTER)
    yield
    gc.set_threshold(*former)
