"""What commands register for the renewal timers, and which keys a rotation leaves behind."""

import pytest

from kbootstrap.components.cluster.renewal import SCRIPT
from kbootstrap.facts.installed.renewal import TIMER_RECORD
from kbootstrap.facts.kubernetes.renewal import NAMESPACE
from tests.support.simulated.clusters import bare, running

SMALL = ("cp1", "w1", "w2")


@pytest.fixture
def sim():
    return running(SMALL)


def registered(sim):
    """The names of the hosts' ConfigMaps, which must be those that can be read."""
    listed = sim.api.list("configmaps", NAMESPACE, fields="metadata.name!=kube-root-ca.crt")
    names = {one["data"]["host"]: one["metadata"]["name"] for one in listed}
    [role] = sim.api.list("roles", NAMESPACE)
    assert [rule["resourceNames"] for rule in role["rules"]] == ([sorted(names.values())] if names else [])
    return names


def record(sim, host):
    return sim[host].sh(f"cat {TIMER_RECORD}")


def test_only_the_first_up_says_what_is_unprotected():
    sim = bare(("cp1",))
    assert "not protected yet: " in (text := sim.ok("up").text)
    assert "without cp1, the API is down" in text.partition("is ready.")[2]
    sim["cp1"].sh(f"rm {SCRIPT}")
    assert "not protected" not in sim.ok("up").text


def test_the_registration_follows_hosts_and_keys(sim):
    before = registered(sim)
    assert before.keys() == {"w1", "w2"}
    sim.ok("certs renew --all --limit w1")
    after = registered(sim)
    assert (after["w1"] != before["w1"], after["w2"]) == (True, before["w2"])
    assert after["w1"] in record(sim, "w1")
    sim.ok("node drain w2 -y")
    assert "in maintenance" in record(sim, "w2")
    sim.ok("node resume w2")
    assert after["w2"] in record(sim, "w2")
    sim.ok("node remove w2 -y")
    assert registered(sim).keys() == {"w1"}
    sim.inventory += "certificates: {auto_renew: false}\n"
    sim.ok("up")
    assert (registered(sim), str(SCRIPT) in sim["w1"].disk) == ({}, False)
    assert "nothing renews those of" in sim.ok("status").text


def test_a_rotation_pauses_the_timers_and_leaves_no_old_key(sim):
    before, old = registered(sim), sim["cp1"].sh("cat /etc/kubernetes/pki/ca.key")

    def copies():
        return [path for path, entry in sim["cp1"].disk.items() if old.strip() in str(entry.data)]

    sim.ok("rotate ca --pause -y")
    assert "a rotation is unfinished" in record(sim, "w1")
    assert copies()
    sim.ok("resume -y")
    assert registered(sim)["w1"] != before["w1"]
    assert registered(sim)["w1"] in record(sim, "w1")
    assert copies() == []
