"""The drill `worker-power-off` finds its target in the API."""

from dataclasses import replace

import pytest

from kbootstrap.drills.faults.power import WORKER
from kbootstrap.drills.model.errors import NotPossible
from kbootstrap.probes.application import ALL_PODS
from tests.support.drills.stage import Stage
from tests.support.responses import NO_RESPONSE, listing, printed, request_for


def targets(namespace: str, *, fails: bool = False) -> tuple[str, ...]:
    stage, pod = Stage(), {"metadata": {"namespace": namespace}, "spec": {"nodeName": "w1"}}
    response = replace(NO_RESPONSE, body=listing(pod).body) if fails else listing(pod)
    stage.hosts["cp1"].expect(request_for(ALL_PODS), printed(response))
    return WORKER.prepare(stage.ctx).hosts


def test_the_target_runs_a_probe_pod() -> None:
    assert targets("kbootstrap-probe-1") == ("w1",)


@pytest.mark.parametrize(("namespace", "fails"), [("shop", False), ("kbootstrap-probe-1", True)])
def test_other_pods_and_failed_requests_give_no_target(namespace: str, fails: bool) -> None:
    with pytest.raises(NotPossible):
        targets(namespace, fails=fails)
