"""A control-plane host gets weight 0 on every director before it goes down."""

import pytest

from kbootstrap.errors import CommandFailed
from kbootstrap.guards import lvs
from kbootstrap.guards.lvs import out_of_lvs
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BROKEN, Stage

DR = TOPOLOGIES["lvs-dr"]
LINE = (
    "! ipvsadm --save --numeric | grep -q -- '-a -t 198.18.0.100:6443 -r 198.18.0.12:6443 ' ||"
    " ipvsadm -e -t 198.18.0.100:6443 -r 198.18.0.12:6443 -g -w "
)


@pytest.fixture(autouse=True)
def _at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(lvs, "DRAIN_SECONDS", 0.0)


def test_the_weight_is_zero_on_every_director_during_the_work() -> None:
    stage = Stage(DR)
    stage.expect(".*ipvsadm.*")
    with out_of_lvs(stage.ctx("cp2")):
        assert stage.ran == {"lb1": [f"{LINE}0"], "lb2": [f"{LINE}0"]}
    assert stage.ran == {name: [f"{LINE}0", f"{LINE}100"] for name in ("lb1", "lb2")}


def test_the_weight_stays_zero_after_a_failure() -> None:
    stage = Stage(DR)
    stage.expect(".*ipvsadm.*")
    with pytest.raises(CommandFailed), out_of_lvs(stage.ctx("cp2")):
        raise BROKEN
    assert stage.ran == {name: [f"{LINE}0"] for name in ("lb1", "lb2")}


@pytest.mark.parametrize(("topology", "name"), [("lvs-dr", "w1"), ("load-balancers", "cp1"), ("vip", "cp1")])
def test_nothing_is_done_without_lvs_forwarding(topology: str, name: str) -> None:
    stage = Stage(TOPOLOGIES[topology])
    with out_of_lvs(stage.ctx(name)):
        pass
    assert stage.ran == {}
