"""A cluster still works in 2028, and the advice of `outdated` leads to the newest versions."""

import json
from dataclasses import replace
from ipaddress import IPv4Network

import pyrage
import pytest

from kbootstrap.facts.system.boot import OLD_PODS
from kbootstrap.lab.spec import standard
from tests.support.e2e.labs import PREFIX
from tests.support.e2e.places.internet import stand_in
from tests.support.e2e.upgrades import versions
from tests.support.e2e.versions import PATH, lab_release

SUBNET = IPv4Network("198.18.64.0/24")
OLDEST, DEFAULT, OLD_PATCH, NEWEST = PATH
OLD_RUNC, RUNC = "1.5.2", lab_release().versions["runc"]
KEY = pyrage.x25519.Identity.generate()
QUICKLY = ("--yes", "--no-verify", "--no-probes")
"""With one control-plane host, probes would see the API go down, and `upgrade` would exit with 7."""


@pytest.fixture(scope="module")
def testbed(testbeds):
    spec = standard(name=f"{PREFIX}aged", subnet=SUBNET, control_planes=1, workers=1)
    testbed = testbeds(spec, {"backup": {"recipients": [str(KEY.to_public())]}})
    testbed = replace(testbed, environment={**testbed.environment, "KBOOTSTRAP_TODAY": "2028-01-01"})
    testbed.change({"cluster": {"kubernetes": OLDEST}, "artifacts": {"versions": {"runc": OLD_RUNC}}})
    testbed.run("up").expect()
    return testbed


def weak_points(testbed):
    status = json.loads(testbed.run("status", "--json").expect().out)
    return {(one["code"], one["where"]): one for one in status["weak_points"]}


def test_commands_work_past_the_end_of_life_and_upgrade_leads_out(testbed, tmp_path):
    (identity := tmp_path / "key.txt").write_text(f"{KEY}\n")
    testbed.run("validate").expect(0, "no security fixes since", f"pinned to {OLD_RUNC}")
    for command in ("plan", "verify --quick", "certs check", "backup run", "etcd status", "history"):
        testbed.run(*command.split()).expect()
    testbed.run("restore", "--identity", str(identity), "--yes", "--no-verify").expect()
    (command,) = weak_points(testbed)["version-end-of-life", "Kubernetes"]["commands"]
    testbed.run(*command, *QUICKLY).expect()
    assert versions(testbed) == {DEFAULT}


def test_the_advice_leads_from_an_old_patch_and_an_old_pin_to_the_newest(testbed):
    testbed.run("upgrade", "--to", OLD_PATCH, *QUICKLY).expect()
    with stand_in() as internet:
        connected = replace(testbed, environment={**testbed.environment, **internet.environment()})
        testbed.note(connected.run("outdated").expect().out)
        online = json.loads(connected.run("outdated", "--json").expect().out)
        cdns = {"cdn.dl.k8s.io", "release-assets.githubusercontent.com"}
        assert internet.hosts_asked() == {"dl.k8s.io", "github.com", *cdns}
        internet.stop()
        testbed.note(connected.run("outdated").expect(0, f"upgrade --to {NEWEST}", "newest patch of kubernetes").out)
    rows = {row["name"]: (row["installed"], row["newest_patch"]) for row in online["components"]}
    assert (rows["kubernetes"], rows["runc"]) == (([OLD_PATCH], NEWEST), ([OLD_RUNC], RUNC))
    assert "remove `artifacts.versions.runc`" in [step["next"] for step in online["steps"]]
    testbed.change({"artifacts": {"versions": {"runc": None}}})  # the lab keeps its pin of containerd
    commands = [command for step in online["steps"] for command in step["commands"]]
    assert commands == [["up"], ["upgrade", "--to", NEWEST]]
    for command in commands:
        testbed.run(*command, *(QUICKLY if "upgrade" in command else ())).expect()
    assert versions(testbed) == {NEWEST}
    assert weak_points(testbed).keys().isdisjoint({("pin-outdated", "runc"), ("version-outdated", "Kubernetes")})


def test_pods_of_the_former_runc_are_listed_until_their_nodes_reboot(testbed):
    testbed.run("status").expect(0, OLD_PODS)
    testbed.run("reboot", "--only-needed", "--yes").expect()
    assert OLD_PODS not in testbed.run("status").expect().text
