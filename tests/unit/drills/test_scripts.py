"""The scripts that drills run on hosts are valid shell and valid nftables rules."""

import os
import shutil
import subprocess
from ipaddress import IPv4Address
from pathlib import Path

import pytest

from kbootstrap.components.control_plane.etcd import DATA
from kbootstrap.drills.faults import disk, members, network, partition, power, total_loss, units
from kbootstrap.drills.run.arm import UNDO_SCRIPT, arm_script, drill_marker
from kbootstrap.drills.run.monitor import script
from tests.support.drills.stage import OWNER, VIP

REJOIN = members.rejoin_script(VIP, VIP.host("cp3"))
SCRIPTS = {
    "arm": arm_script(REJOIN, drill_marker(OWNER, "etcd-member-wipe"), 90),
    "heal": UNDO_SCRIPT,
    "monitor": script("/run/kbootstrap/lookout", 60),
    "rejoin": REJOIN,
    "wipe": members.WIPE,
    "lose": members.move_data_away(VIP, DATA),
    "find": members.move_data_back(VIP, DATA),
    "kill-all": total_loss.KILL,
    "start-all": total_loss.START,
    "share": disk.CHECK_SHARED,
    "fill": disk.FILL,
    "empty": disk.REMOVE_FILLER,
    "lossy": network.loss_script(["198.18.0.12", "198.18.0.13"], 2380),
    "lossless": network.REMOVE_LOSS,
    "joined": partition.REMOVE_PARTITION,
    "sysrq": power.SYSRQ,
    "kill": units.kill_and_stop_fault("x.service", VIP.host("cp1")).inject["cp1"],
}


def test_shellcheck_finds_nothing(tmp_path: Path) -> None:
    for name, text in SCRIPTS.items():
        (tmp_path / f"{name}.sh").write_text(f"#!/bin/sh\n{text}\n")
    files = sorted(map(str, tmp_path.iterdir()))
    done = subprocess.run(["shellcheck", "--shell=sh", *files], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout


def test_a_container_is_not_crashed() -> None:
    """The container's host would crash, so the check must precede any write to the kernel."""
    assert power.SYSRQ.index("systemd-detect-virt") < power.SYSRQ.index("exit 1") < power.SYSRQ.index("sysrq")


@pytest.mark.parametrize("direction", ["both", "inbound", "outbound"])
def test_partitions_leave_the_drills_own_connection(direction: partition.Direction) -> None:
    rules = partition.partition_rules(direction, "eth0", IPv4Address("198.18.0.100"), "198.18.0.1", 2222)
    assert ("hook ingress" in rules) == (direction != "outbound")
    assert ("hook egress" in rules) == (direction != "inbound")
    assert rules.count("policy drop") == rules.count(" 2222 accept") == (2 if direction == "both" else 1)


@pytest.mark.skipif(os.geteuid() != 0 or shutil.which("nft") is None, reason="nft asks the kernel, as root")
@pytest.mark.parametrize("direction", ["both", "inbound", "outbound"])
def test_nft_accepts_the_rules(direction: partition.Direction) -> None:
    rules = partition.partition_rules(direction, "lo", IPv4Address("198.18.0.100"), "198.18.0.1", 22)
    done = subprocess.run(["nft", "--check", "--file", "-"], input=rules, text=True, capture_output=True, check=False)
    if "not permitted" in done.stderr or "not supported" in done.stderr:
        pytest.skip("this kernel does not let us ask")
    assert done.returncode == 0, done.stderr
