"""Virtual IPs handed over before a host is worked on."""

from dataclasses import replace

import pytest

from kbootstrap.errors import CheckFailed, CommandFailed
from kbootstrap.guards import vips
from kbootstrap.guards.vips import ACTIVE, CAN_TAKE_VIP, LIST_ADDRESSES, vips_moved
from tests.support.golden.contexts import TOPOLOGIES
from tests.support.guards.stage import BROKEN, Stage

TIER = TOPOLOGIES["applications"]
STOP, START = (f"systemctl {verb} kube-endpoint-keepalived.service" for verb in ("stop", "start"))
NONE = "2: eth0 inet 198.18.0.31/24 scope global eth0\n"
BOTH = "2: eth0 inet 198.18.0.100/32 scope global eth0\n2: eth0 inet 198.18.0.101/32 scope global eth0\n"


def serving(shown: str = BOTH, own: str = NONE) -> Stage:
    """Set up healthy hosts that report these addresses: the peer when it is queried, the host itself beforehand."""
    stage = Stage(TIER)
    stage.expect("systemctl (is-active|stop|start) .*")
    stage.expect(LIST_ADDRESSES, own, on="lb1")
    stage.expect(LIST_ADDRESSES, shown, on="lb2")
    return stage


def test_keepalived_is_stopped_during_the_work() -> None:
    stage = serving()
    with vips_moved(stage.ctx("lb1")):
        assert stage.ran == {"lb1": [ACTIVE, LIST_ADDRESSES, STOP], "lb2": [CAN_TAKE_VIP, LIST_ADDRESSES]}
    assert stage.ran["lb1"] == [ACTIVE, LIST_ADDRESSES, STOP, START]


def test_requests_in_flight_finish_first() -> None:
    stage = serving(own=BOTH)
    stage.expect("device=.* nft .*", on="lb1")
    with vips_moved(stage.ctx("lb1")):
        pass
    ran = stage.ran["lb1"]
    assert [line.split()[0] for line in ran] == ["systemctl", "ip", "device=$(ip", "systemctl"]
    assert ran[2].endswith(STOP)
    assert "198.18.0.100, 198.18.0.101" in ran[2]
    assert not stage.notes


def test_without_nft_the_handover_continues_with_a_note() -> None:
    stage = serving(own=BOTH)
    stage.expect("device=.* nft .*", f"{vips.NOT_DRAINED}\n", on="lb1")
    with vips_moved(stage.ctx("lb1")):
        assert stage.ran["lb1"][-1].endswith(f"|| echo {vips.NOT_DRAINED}; {STOP}")
    assert "requests in flight" in stage.notes[0]


def test_a_stopped_keepalived_has_nothing_to_hand_over() -> None:
    stage = Stage(TIER)
    stage.expect("systemctl is-active .*", exit_code=3, on="lb1")
    with vips_moved(stage.ctx("lb1")):
        pass
    assert stage.ran == {"lb1": [ACTIVE]}


def test_nothing_starts_without_a_host_that_can_take_over() -> None:
    stage = Stage(TIER)
    stage.expect("systemctl is-active .*", on="lb1")
    stage.expect("systemctl is-active .*", exit_code=1, on="lb2")
    with pytest.raises(CheckFailed, match="no other host can take over"), vips_moved(stage.ctx("lb1")):
        raise AssertionError("the work was begun")
    assert stage.ran["lb1"] == [ACTIVE]


def test_a_failed_takeover_is_rolled_back(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(vips, "TAKEOVER_SECONDS", 0.0)
    stage = serving(BOTH.splitlines(keepends=True)[0])
    with pytest.raises(CheckFailed, match="did not take over all virtual IPs"), vips_moved(stage.ctx("lb1")):
        raise AssertionError("the work was begun")
    assert stage.ran["lb1"] == [ACTIVE, LIST_ADDRESSES, STOP, START]


def test_keepalived_stays_stopped_after_a_failure() -> None:
    stage = serving()
    with pytest.raises(CommandFailed, match="could not restart it"), vips_moved(stage.ctx("lb1")):
        raise BROKEN
    assert stage.ran["lb1"] == [ACTIVE, LIST_ADDRESSES, STOP]


def test_a_single_host_needs_no_handover() -> None:
    stage = Stage(replace(TIER, hosts=tuple(host for host in TIER.hosts if host.name != "lb2")))
    with vips_moved(stage.ctx("lb1")):
        pass
    assert stage.ran == {}


def test_control_plane_hosts_hand_over_the_endpoint_vip() -> None:
    stage = Stage(TOPOLOGIES["vip"])
    stage.expect("systemctl (is-active|stop|start) .*")
    stage.expect(LIST_ADDRESSES, BOTH, on="cp2")
    stage.expect(LIST_ADDRESSES, NONE)
    with vips_moved(stage.ctx("cp1")):
        assert set(stage.ran) == {"cp1", "cp2", "cp3"}


def test_other_hosts_hold_no_load_balancer_vip() -> None:
    stage = Stage(TIER)
    with vips_moved(stage.ctx("cp1")):
        pass
    assert stage.ran == {}
