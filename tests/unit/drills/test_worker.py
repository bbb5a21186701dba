"""The drill `worker-power-off` finds its target in the API."""

import json
import re

import pytest

from kbootstrap.drills.faults.power import WORKER
from kbootstrap.drills.model.errors import NotPossible
from tests.support.drills.stage import Stage


def targets(namespace: str, exit_code: int) -> tuple[str, ...]:
    stage, pod = Stage(), {"metadata": {"namespace": namespace}, "spec": {"nodeName": "w1"}}
    stage.hosts["cp1"].expect(re.compile(".*/v1/pods.*", re.DOTALL), json.dumps({"items": [pod]}), exit_code=exit_code)
    return WORKER.prepare(stage.ctx).hosts


def test_the_target_runs_a_probe_pod() -> None:
    assert targets("kbootstrap-probe-1", 0) == ("w1",)


@pytest.mark.parametrize(("namespace", "exit_code"), [("shop", 0), ("kbootstrap-probe-1", 7)])
def test_other_pods_and_failed_requests_give_no_target(namespace: str, exit_code: int) -> None:
    with pytest.raises(NotPossible):
        targets(namespace, exit_code)
