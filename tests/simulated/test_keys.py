"""Rotations, renewals and kubeconfigs that meet an interruption, a lost host or the wrong inventory."""

import base64
import re

import pytest

from kbootstrap.components.cluster.secret_values import secret_data
from tests.support.simulated.clusters import HOSTS, bare, inventory, running
from tests.support.simulated.outcomes import RESTORE, SMALL, advice, assert_settled, unfinished
from tests.support.simulated.simulation import INVENTORY

pytestmark = pytest.mark.long

CA = "cat /etc/kubernetes/pki/ca.crt"
KUBELET = "cat /etc/kubernetes/kubelet.conf"
APISERVER = "cat /etc/kubernetes/pki/apiserver.crt"
DAY = 24 * 3600


@pytest.fixture
def sim():
    return running(SMALL)


def trusted_cas(sim):
    return sim["w1"].sh(CA).count("BEGIN")


@pytest.mark.parametrize("phase", ["backup", "apiservers"])
def test_a_resumed_rotation_keeps_its_pause(sim, phase):
    sim.run("rotate ca --pause -y", kill=phase)
    assert unfinished(sim) == ["rotate ca --pause"]
    assert advice(sim, "rotate encryption -y", 5) == "resume"
    sim.ok("resume -y")
    assert (trusted_cas(sim), unfinished(sim)) == (2, ["rotate ca"])
    sim.ok("resume -y")
    assert trusted_cas(sim) == 1
    assert_settled(sim, SMALL)


def store_tokens(sim):
    """The token of w1's senders, and all that the auth proxy of the log agents accepts."""
    config = secret_data(sim.api.find("secrets", "logs", "auth-9429"))["vmauth.yaml"]
    sent = re.search(r"SENDER_TOKEN=(\w+)", sim["w1"].sh("cat /etc/kbootstrap/reporter.env"))[1]
    return sent, set(re.findall("[0-9a-f]{64}", base64.b64decode(config).decode()))


def test_the_stores_accept_the_hosts_token_throughout_a_rotation_and_after_a_restore(sim):
    sim.inventory = f"addons: {{local-path: {{}}, logs: {{}}}}\n{sim.inventory}"
    printed, seen = sim.ok("up --debug --verbose").text, []
    sim.ok("backup run")
    old, _ = store_tokens(sim)
    printed += sim.ok("rotate all -y --no-backup --debug", after_phase=lambda _: seen.append(store_tokens(sim))).text
    new, accepted = store_tokens(sim)
    assert all(sent in of_proxy for sent, of_proxy in seen)
    assert (old != new, accepted) == (True, {new})
    assert [token for token in (old, new) if token in printed] == []
    sim.ok("plan")
    sim.ok(RESTORE)
    assert store_tokens(sim) == (new, {new})


def test_after_the_last_stage_only_a_new_command_rotates_again(sim):
    killed = []
    sim.ok("rotate ca -y", after_phase=lambda point: point.startswith("backup@") and killed.append(sim.as_if_killed()))
    assert unfinished(killed[-1]) == ["rotate ca"]
    for command, is_same in (("resume", True), ("rotate ca -y", False)):
        later = killed[-1].copy()
        later.ok(command)
        assert (later["w1"].sh(CA) == sim["w1"].sh(CA), unfinished(later)) == (is_same, [])


def test_a_dedicated_etcd_host_gets_the_record_of_the_finished_rotation():
    sim, killed = bare(SMALL), []
    sim.files[INVENTORY] = inventory(SMALL).replace("[worker]", "[etcd, worker]")
    sim.ok("up")
    sim.ok("rotate ca -y", after_phase=lambda _point: killed.append(sim.as_if_killed()))
    sim.ok("plan")
    for later in killed[-4:]:
        later.ok("resume -y")
        later.ok("plan")


def test_a_rotation_goes_on_after_a_lost_host_and_a_drained_one():
    sim = running()
    assert sim.run("rotate all -y", after_phase=lambda point: point.startswith("apiservers@") and sim.lose("cp1")).code
    assert advice(sim, "resume -y", 4) == "node replace cp1"
    sim.swap("cp1")
    sim.ok("node replace cp1 -y")
    sim.ok("node drain cp2")
    sim.ok(advice(sim, "resume -y", 5))
    sim.lose("w2")
    sim.ok("node remove w2 --gone -y")
    sim.ok("resume -y")
    assert trusted_cas(sim) == 1
    assert_settled(sim, HOSTS[:-1])


def test_a_rotation_cuts_off_no_node_even_if_the_hosts_have_no_newer_inventory(sim):
    sim.inventory = inventory(["cp1"])
    sim.run("up --revert")
    assert advice(sim, "rotate ca -y", 5) == "node remove w1 --gone"


def test_a_renewal_of_all_outlasts_a_plain_one_and_keeps_its_certificates(sim):
    sim.world.now += 3600
    old = sim["w1"].sh(KUBELET)
    sim.run("certs renew --all", kill="apiservers@cp1")
    renewed = sim["cp1"].sh(APISERVER)
    sim.ok("certs renew")
    assert unfinished(sim) == ["certs renew --all"]
    for hours, command, is_kept in (
        (1, "certs renew --all", True),
        (7, "certs renew --all", False),
        (7, "resume", True),
    ):
        later = sim.copy()
        later.world.now += hours * 3600
        later.ok(command)
        assert later["w1"].sh(KUBELET) != old
        assert (later["cp1"].sh(APISERVER) == renewed, unfinished(later)) == (is_kept, [])


def test_the_scheduled_renewal_renews_what_it_can_and_names_an_unlisted_node(sim):
    sim.world.now += 280 * DAY
    sim.inventory, old = inventory(["cp1"]), sim["cp1"].sh(KUBELET)
    for flags in ("", "", "--dry-run"):
        done = sim.run(f"certs renew --scheduled {flags}")
        assert (done.code, "w1: is in the cluster" in done.text, "Nothing to" in done.text) == (7, True, False), done
    assert sim["cp1"].sh(KUBELET) != old
    sim.inventory = inventory(SMALL)
    assert "w1: is in the cluster" in sim.run("status").text
    sim.ok("certs renew --scheduled")
    assert "w1: is in the cluster" not in sim.run("status").text


def test_the_scheduled_renewal_goes_on_without_a_host_and_hides_no_other_operation():
    sim = running()
    sim.run("rotate ca -y", kill="apiservers")
    sim.world.now += 280 * DAY
    sim.lose("cp1")
    old = sim["w1"].sh(KUBELET)
    assert sim.run("certs renew --scheduled").code == 4
    assert sim["w1"].sh(KUBELET) != old
    assert unfinished(sim) == ["rotate ca"]


@pytest.mark.parametrize("command", ["certs renew --scheduled", "kubeconfig", "access revoke ada", "rotate ca -y"])
def test_another_cluster_is_left_alone(sim, command):
    sim.ok("kubeconfig --user ada")
    sim.inventory = inventory(SMALL, name="staging")
    before, done = sim.copy(), sim.run(command)
    assert (done.code, sim.changes_since(before)) == (5, []), done


def test_access_changes_beside_a_running_operation_and_a_dead_host():
    sim = running()
    sim.ok("kubeconfig --user ada")
    locked = []
    sim.run("rotate ca -y", kill=0, after_phase=lambda _point: locked or locked.append(sim.copy()))
    [sim] = locked
    sim.lose("cp1")
    assert sim.copy().run("up --limit w1").code == 6  # on copies: the end of any command ends all sessions
    sim.copy().ok("kubeconfig --user bob")
    assert sim.ok("access revoke ada --json").json["unrecorded"] == ["cp1"]


def test_no_command_needs_a_manifest_or_a_password_file(sim):
    sim.inventory += "containerd: {registries: {mirror.example.com: {username: ada, password_file: password}}}\n"
    sim.files["password"] = "not-a-real-one"
    sim.ok("up")
    del sim.files["password"]
    sim.inventory += "manifests:\n  shop: {path: missing.yml}\n"
    assert "missing.yml" in sim.run("validate").text
    for command in ("kubeconfig --break-glass", "kubeconfig --user ada", "access revoke ada", "certs check"):
        sim.ok(command)
    for command in ("certs renew --all", "certs renew --scheduled", "rotate ca -y"):
        sim.ok(command)
