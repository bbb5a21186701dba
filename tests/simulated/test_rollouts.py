"""`upgrade`, `patch` and `reboot` when they fail or are interrupted, and repairs on the mixed versions that remain."""

import shlex
from dataclasses import replace
from functools import cache

import pytest

from kbootstrap.cli.commands.screen import Screen
from kbootstrap.guards import pods
from kbootstrap.verify.support.queries import has_cluster_version
from tests.support.simulated import boundaries
from tests.support.simulated.clusters import HOSTS, NEW, OLD, address, running

UPGRADE = f"upgrade --to {NEW} --no-probes"
SMALL = ("cp1", "w1", "w2", "w3")


@pytest.fixture(autouse=True)
def few_polls(monkeypatch):
    monkeypatch.setattr(pods, "POLL_SECONDS", 60)


@cache
def _upgrade_states():
    """What a kill after each phase leaves of an upgrade that also changes etcd and containerd."""
    sim, states = running(), {}
    sim.inventory = sim.inventory.replace("hosts:", "artifacts: {versions: {etcd: 3.6.99, containerd: 2.3.99}}\nhosts:")
    sim.ok(UPGRADE, after_phase=lambda point: states.update({point: sim.as_if_killed()}))
    return {**states, "done": sim}


def upgraded_until(point):
    return _upgrade_states()[point].copy()


def links(sim):
    return {
        (name, path.split("/")[3]): host.disk[path].data
        for name, host in sim.world.hosts.items()
        for path in host.disk.glob("/opt/kbootstrap/*/current")
    }


def assert_runs(sim, version):
    assert {linked for (_, component), linked in links(sim).items() if has_cluster_version(component)} == {version}
    assert f"kubernetes: {version}" in sim.inventory
    sim.ok("status")


def boots(sim):
    return [host.boots - 1 for host in sim.world.hosts.values()]


def error_of(outcome):
    return outcome.json.get("error", outcome.json)


@pytest.mark.parametrize(
    ("point", "named"),
    [("etcd@cp2", NEW), ("apiservers@cp2", OLD), ("workers@w2", OLD)],
)
def test_up_repairs_in_an_upgrade_and_switches_nothing(point, named):
    sim = upgraded_until(point)
    before, sim.inventory = links(sim), sim.inventory.replace(OLD, named)
    sim["w2"].sh("systemctl stop kubelet")
    assert sim.run("plan --json").json["restarts"] == {}
    sim.ok("up")
    assert (links(sim), "w2" in sim.versions()) == (before, True)
    sim.ok("resume")
    assert_runs(sim, NEW)
    assert {*sim.versions("containerd").values()} == {"2.3.99"}


@pytest.mark.parametrize(("point", "version"), [("apiservers@cp2", OLD), ("apiservers@cp3", NEW)])
def test_a_new_worker_is_no_newer_than_an_apiserver(point, version):
    sim = upgraded_until(point)
    sim.ok("resume --abandon")
    sim.world.add_host("w3", address("w3"))
    sim.inventory = sim.inventory.replace(OLD, NEW) + f"  w3: {{address: {address('w3')}, roles: [worker]}}\n"
    sim.ok("up")
    assert sim.versions() == {**dict.fromkeys(HOSTS, OLD), "w3": version}


def test_a_host_that_dies_in_an_upgrade_is_replaced():
    sim = upgraded_until("apiservers@cp2")
    sim.lose("cp3")
    advised = error_of(sim.run("resume --json"))["commands"][0]
    sim.swap("cp3")
    sim.ok(f"{shlex.join(advised)} --yes")
    assert sim.versions()["cp3"] == sim.versions("kube-apiserver")["cp2"]
    sim.ok("resume")
    assert_runs(sim, NEW)


def test_a_host_that_a_limited_upgrade_left_behind_passes_its_gates():
    sim = running(SMALL)
    sim.ok(f"{UPGRADE} --limit '!w2'")
    sim.ok("reboot --limit w2")
    assert sim.versions()["w2"] == OLD


def test_an_interrupted_rollback_is_repaired_and_resumed():
    sim = upgraded_until("done")
    sim.run("upgrade --rollback", kill="workers@w1")
    before = links(sim)
    sim.ok("up")
    assert links(sim) == before
    sim.run("resume", kill="apiservers@cp3")
    sim.ok("upgrade --rollback")
    assert_runs(sim, OLD)


@pytest.mark.parametrize("command", ["up", "up --revert", "upgrade"])
def test_an_older_inventory_is_not_advised_a_downgrade(command):
    sim = upgraded_until("done")
    sim.inventory = sim.inventory.replace(NEW, OLD)
    refusal = sim.run(f"{command} --json")
    advised = error_of(refusal)["commands"][0]
    assert refusal.code in (3, 5) and OLD not in advised, refusal
    sim.ok(shlex.join(advised))
    assert_runs(sim, NEW)


def test_going_back_is_confirmed_on_a_terminal(monkeypatch):
    monkeypatch.setattr(Screen, "_is_terminal", lambda _: True)
    sim = upgraded_until("apiservers@cp2")
    before = sim.copy()
    assert f"goes back from Kubernetes {NEW} to {OLD}" in sim.run(f"upgrade --to {OLD}", typed="n").text
    assert sim.changes_since(before) == []
    sim.ok("resume --rollback --yes")
    assert_runs(sim, OLD)


@pytest.mark.parametrize(("command", "version"), [("upgrade --rollback", OLD), (f"upgrade --to {NEW}", NEW)])
def test_probes_do_not_block_the_repair_of_the_only_apiserver(command, version):
    sim = running(SMALL)
    sim.ok("node drain w3")
    sim.run(UPGRADE, kill="apiservers")
    sim["cp1"].sh("systemctl stop kube-apiserver")
    assert "not measured" in sim.ok(command).text
    assert sim.versions("kube-apiserver") == {"cp1": version}


def test_rejected_flags_stop_an_upgrade_before_anything_switches():
    sim = running(SMALL)
    before = links(sim)
    sim.run(UPGRADE, kill="deliver@w3")
    path = f"/opt/kbootstrap/kubelet/{NEW}/kubelet"
    binary = sim["w3"].disk[path]
    sim["w3"].disk[path] = binary._replace(data="#!/bin/sh\nfalse".ljust(len(binary.data)))
    assert f"could not validate the flags with kubelet {NEW}" in sim.run("resume").text
    assert links(sim) == before
    sim.ok("upgrade --rollback")
    assert_runs(sim, OLD)


@pytest.mark.parametrize("command", [UPGRADE, f"{UPGRADE} --dry-run", "up --dry-run"])
def test_artifacts_must_fit(command, monkeypatch):
    sim, artifact = running(SMALL), boundaries._artifact
    monkeypatch.setattr(boundaries, "_artifact", lambda *key: replace(artifact(*key), size=8000 * 10**6))
    for name in ("cp1", "w1"):  # the copy on cp1 would have its real size
        sim[name].sh(f"rm /opt/kbootstrap/kubelet/{OLD}/kubelet")
    sim["w1"].free_bytes = 7100 * 10**6
    before, refusal = sim.copy(), sim.run(command)
    assert (refusal.code, sim.changes_since(before)) == (5, [])
    assert f"w1: / has 7100 MB free, and needs {16000 if NEW in command else 8000} MB" in refusal.text, refusal


@cache
def _broken_by_a_patch():
    """The update of w1 breaks the pod that the drain of w2 sends there."""
    sim = running(SMALL)
    for name in SMALL[1:]:
        sim[name].updates = ("breaks-pods",)
    for name in SMALL:
        sim[name].sh("mkdir -p /var/lib/apt/lists")
    killed = []
    with pytest.MonkeyPatch.context() as patches:
        settle = pods._settle
        patches.setattr(pods, "_settle", lambda *wait: killed.append(sim.as_if_killed()) or settle(*wait))
        assert "previously healthy pods" in sim.run("patch").text
    return {"failed": sim, "killed": killed[-1]}


@pytest.mark.parametrize(
    ("state", "command"),
    [("killed", "resume"), *(("failed", one) for one in ("patch", "patch --dry-run", "patch --limit w3", "reboot"))],
)
def test_a_failed_gate_stays_failed(state, command):
    sim = _broken_by_a_patch()[state].copy()
    before, refusal = sim.copy(), sim.run(f"{command} --json")
    assert (refusal.code, error_of(refusal)["code"], sim.changes_since(before)) == (5, "gate-failed", []), refusal


@pytest.mark.parametrize("repair", ["up", "reboot --limit w1"])
def test_a_failed_gate_blocks_no_repair_and_opens_when_healthy(repair):
    sim = _broken_by_a_patch()["failed"].copy()
    sim.ok(repair)
    sim["w3"].updates = ("libc6",)
    for name in SMALL:
        sim[name].breaks_pods = False
    sim["w1"].boot()
    sim.ok("resume")
    assert sim["w3"].updates == ()


def test_a_failed_gate_can_be_abandoned():
    sim = _broken_by_a_patch()["failed"].copy()
    sim.ok("resume --abandon")
    sim.run("patch")
    assert sim["w3"].updates == ()


@pytest.mark.parametrize(
    ("first", "point", "second", "expected"),
    [
        ("reboot --limit w1 --limit cp1", "well", "reboot", [1, 1, 1, 1]),
        ("reboot", "workers@w1", "reboot", [1, 1, 1, 1]),
        ("reboot", "workers@w1", "reboot --limit '!w2'", [1, 1, 0, 1]),
        ("reboot --limit w1", "workers", "resume", [0, 1, 0, 0]),
    ],
)
def test_no_reboot_is_omitted_or_repeated(first, point, second, expected):
    sim = running(SMALL)
    sim.run(first, kill=point)
    sim.ok(second)
    assert boots(sim) == expected


def test_a_node_that_did_not_return_stops_other_reboots_until_it_is_repaired():
    sim = running(SMALL)
    sim["w1"].sh("systemctl disable kubelet")
    assert sim.run("reboot --limit w1").code == 7
    assert error_of(sim.run("reboot --limit w2 --json"))["commands"][0] == ["up"]
    assert sim.run("reboot").code
    assert boots(sim) == [0, 1, 0, 0]
    sim.ok("up")
    sim.ok("reboot")
    assert boots(sim) == [1, 2, 1, 1]
