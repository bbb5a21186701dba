"""NetworkPolicies are enforced by default, and only the inventory's word changes what existing policies do."""

from functools import cache

import pytest

from kbootstrap.errors import ArtifactError
from tests.support.simulated import clusters
from tests.support.simulated.outcomes import RESTORE

HOSTS = ("cp1", "w1")
YES, NO = (f"addons: {{network-policies: {word}}}\n" for word in ("true", "false"))
TENANTS = "tenants: {shop: {namespaces: [shop]}}\n"
OTHERS = (f"upgrade --to {clusters.NEW} --no-probes", "node replace w1 -y --force", "certs renew", "up --limit w1")


@cache
def _earlier():
    sim = clusters.bare(HOSTS)
    sim.inventory += NO
    sim.ok("up")
    sim.inventory = sim.inventory.removesuffix(NO)
    return sim


@pytest.fixture
def earlier():
    """A cluster as an earlier release has left it."""
    return _earlier().copy()


def add_policy(sim):
    sim.api.patch("networkpolicies", "default", "deny", {"spec": {"podSelector": {}}})


def enforcing(sim):
    return sorted(host.name for host, _ in sim.world.processes("kube-router"))


def weak_points(sim):
    return {one["code"]: one["what"] for one in sim.run("status --json").json["weak_points"]}


@pytest.fixture
def unavailable(monkeypatch):
    def fail(*_):
        raise ArtifactError("there is no kube-router")

    monkeypatch.setattr("kbootstrap.planning.enforcement.fetch_artifacts", fail)


@pytest.mark.parametrize("kill", [None, *(pytest.param(at, marks=pytest.mark.long) for at in ("keys", "nodes"))])
def test_a_new_cluster_enforces_them(kill):
    sim = clusters.bare(HOSTS)
    if kill:
        sim.run("up", kill=kill)
    sim.ok("up")
    add_policy(sim)
    assert enforcing(sim) == [*HOSTS]
    assert "network-policies: 2 of 2 nodes have it" in sim.ok("status").text
    sim.ok("plan")


def test_a_cluster_without_policies_gets_the_default_with_its_next_up(earlier):
    assert "policies-not-enforced" in weak_points(earlier)
    for command in ("status", "certs check", "up --limit w1"):
        earlier.ok(command)
    assert not enforcing(earlier)
    assert "start kube-router.service" in earlier.run("plan").text
    earlier.ok("up")
    assert enforcing(earlier) == [*HOSTS]
    assert "policies-not-enforced" not in weak_points(earlier)


@pytest.mark.parametrize("answer", [YES, NO])
def test_a_policy_that_never_applied_withholds_it_until_the_inventory_decides(earlier, answer):
    add_policy(earlier)
    done = earlier.run("up --yes --allow-data-loss")
    assert (done.code, "is ready" in done.text, "default/deny" in done.text) == (2, False, True)
    assert "default/deny" in weak_points(earlier)["policies-not-enforced"]
    assert not enforcing(earlier)

    earlier.inventory += answer
    earlier.ok("up")
    assert bool(enforcing(earlier)) == (answer == YES)
    assert ("policies-not-enforced" in weak_points(earlier)) == (answer == NO)
    earlier.inventory = earlier.inventory.removesuffix(answer)
    assert earlier.run("plan").code == (0 if answer == YES else 2)


def test_deleting_the_line_of_an_earlier_release_changes_nothing():
    sim = clusters.running(HOSTS)
    add_policy(sim)
    sim["cp1"].sh("rm /var/lib/kbootstrap/enforces-policies")
    sim.ok("up")
    assert enforcing(sim) == [*HOSTS]


def test_saying_no_names_the_policies_and_needs_confirmation():
    sim = clusters.running(HOSTS)
    add_policy(sim)
    sim.inventory += NO
    assert "default/deny" in sim.run("plan --json").json["losses"][0]
    refused = sim.run("up --yes")
    assert (refused.code, "default/deny" in refused.text, enforcing(sim)) == (5, True, [*HOSTS])

    sim.ok("up --yes --allow-data-loss")
    assert not enforcing(sim)
    assert [
        path for path in sim["w1"].disk if "kube-router" in path and not path.startswith("/opt/kbootstrap/kube")
    ] == []
    sim.ok("plan")


def test_saying_no_without_policies_needs_none():
    sim = clusters.running(HOSTS)
    sim.inventory += NO
    sim.ok("up")
    assert not enforcing(sim)


def test_tenants_that_nothing_isolates_fail_status_and_no_operation(earlier):
    earlier.inventory += NO + TENANTS
    assert "the pods of shop reach all others" in earlier.ok("up").text
    status = earlier.run("status --json")
    assert (status.code, [one["code"] for one in status.json["problems"]]) == (7, ["tenants-not-isolated"])


def test_an_api_that_is_down_is_not_taken_for_one_without_policies(earlier):
    add_policy(earlier)
    earlier["cp1"].sh("systemctl stop kube-apiserver")
    repaired = earlier.run("up")
    assert (repaired.code, "the API did not list them" in repaired.text, enforcing(earlier)) == (2, True, [])


@pytest.mark.usefixtures("unavailable")
def test_an_unavailable_binary_blocks_no_other_change(earlier):
    done = earlier.run("up")
    assert (done.code, "there is no kube-router" in done.text, enforcing(earlier)) == (2, True, [])


@pytest.mark.usefixtures("unavailable")
@pytest.mark.parametrize(("more", "code"), [("", 0), (TENANTS, 2)])
def test_an_earlier_bundle_installs_without_it_and_says_so(more, code):
    sim = clusters.bare(HOSTS)
    sim.inventory += f"artifacts: {{source: cache}}\n{more}"
    done = sim.run("up")
    assert (done.code, "the bundle or cache lacks kube-router" in done.text, enforcing(sim)) == (code, True, [])


@pytest.mark.long
@pytest.mark.parametrize("command", [RESTORE, *OTHERS])
def test_other_commands_neither_begin_nor_end_it(earlier, command):
    earlier.ok("backup run")
    earlier.ok(command)
    assert not enforcing(earlier)

    sim = clusters.running(HOSTS)
    add_policy(sim)
    sim.inventory += NO
    sim.ok(command)
    assert enforcing(sim) == [*HOSTS]


@pytest.mark.long
@pytest.mark.parametrize("is_bare", [False, True])
def test_a_restore_enforces_only_what_its_backups_cluster_did(earlier, is_bare):
    add_policy(earlier)
    earlier.ok("backup run")
    earlier.api.delete(earlier.api.find("networkpolicies", "default", "deny"))
    earlier.ok("up")
    assert enforcing(earlier) == [*HOSTS]
    if is_bare:
        earlier.swap("w1")
    assert "default/deny" in earlier.ok(RESTORE).text
    assert not enforcing(earlier)
