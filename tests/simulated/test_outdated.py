"""`outdated`, `validate` and `status` say what is outdated, and their advice leads to the newest versions."""

import re

import pytest
import yaml

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import mirror_paths
from kbootstrap.model.versions import Version
from tests.support.simulated.clusters import KEY_FILE, NEW, OLD, add_application, bare, secrets
from tests.support.simulated.kubeadm import kubeadm
from tests.support.simulated.world.apiserver import merged

CATALOGUE = load_catalogue()
DEFAULTS = CATALOGUE.release(Version.parse(OLD)).versions
OFFLINE = "artifacts: {source: cache}\n"
QUIETLY = "--yes --no-probes --no-verify"
PIN = "artifacts:\n  versions:\n    runc: 1.1.0\n"


def later(version):
    known = Version.parse(version)
    return f"{known.series}.{known.patch + 7}"


def publish(mirror, **versions):
    refs = [ArtifactRef(name.replace("_", "-"), version) for name, version in versions.items()]
    for path in mirror_paths(refs, "amd64"):
        (mirror / path).parent.mkdir(parents=True, exist_ok=True)
        (mirror / path).write_text("binary")


def rows(outcome):
    return {row["name"]: row for row in outcome.json["components"]}


def follow(sim, step):
    """Make the edit of a step, or run its command. A simulation has no network for probes or `verify`."""
    inventory = yaml.safe_load(sim.inventory)
    if command := next(iter(step["commands"]), None):
        sim.ok(" ".join([*command, QUIETLY if command[0] == "upgrade" else "--yes"]))
        return
    verb, text = re.match("(set|remove) `(.*?)`", step["next"]).groups()
    if verb == "remove":
        del inventory["artifacts"]["versions"][text.rpartition(".")[2]]
    else:
        inventory = merged(
            inventory, yaml.safe_load(f"cluster: {{{text}}}" if "under `cluster`" in step["next"] else text)
        )
    sim.inventory = yaml.safe_dump(inventory)


def installed(sim):
    return {name: row["installed"] for name, row in rows(sim.ok("outdated --json")).items()}


def weak_points(sim):
    return {one["code"]: one for one in sim.ok("status --json").json["weak_points"]}


@pytest.fixture(scope="module")
def installed_long_ago():
    sim = bare(("cp1", "w1"))
    sim.inventory = sim.inventory.replace(OLD, "1.35.0") + PIN
    sim.ok("up")
    add_application(sim)
    return sim


@pytest.fixture
def aged(installed_long_ago, tmp_path):
    """A cluster with an old patch and an old pin, and an empty mirror in `tmp_path`."""
    sim = installed_long_ago.copy()
    sim.inventory += f"  mirror: file://{tmp_path}\n"
    return sim


def test_the_advice_leads_to_the_newest_patches_of_the_mirror(aged, tmp_path):
    newest = [later(release.newest) for release in CATALOGUE.releases.values()]
    for version in newest:
        publish(tmp_path, kube_apiserver=version)
    publish(tmp_path, runc=later(DEFAULTS["runc"]), etcd=DEFAULTS["etcd"], containerd=DEFAULTS["containerd"])
    publish(tmp_path, kube_router=DEFAULTS["kube-router"])
    before = aged.copy()
    report = aged.ok("outdated --json")
    assert aged.changes_since(before) == []
    assert rows(report)["kubernetes"] == {
        "name": "kubernetes",
        "addon": None,
        "installed": ["1.35.0"],
        "inventory": "1.35.0",
        "default": CATALOGUE.releases["1.35"].newest,
        "newest_patch": newest[0],
        "source_error": None,
        "end_of_life": "2027-02-28",
        "outdated": True,
    }
    assert [name for name, row in rows(report).items() if row["outdated"]] == ["kubernetes", "runc"]
    for step in report.json["steps"]:
        follow(aged, step)
    assert {*aged.versions().values()} == {newest[-1]}
    assert aged.ok("outdated").stdout.endswith("up to date\n")


def test_a_mirror_that_lacks_the_version_is_filled_first(aged, tmp_path):
    publish(tmp_path, kube_apiserver="1.35.3")
    report = aged.ok("outdated --json")
    assert (rows(report)["kubernetes"]["newest_patch"], rows(report)["runc"]["newest_patch"]) == ("1.35.3", None)
    copied = (
        aged.ok(" ".join(step["commands"][0])).stdout for step in report.json["steps"] if "mirror" in step["next"]
    )
    assert {DEFAULTS["runc"], NEW} <= {*re.findall(r"/v([\d.]+)/", "".join(copied))}


def test_without_sources_and_hosts_it_judges_the_inventory(aged, tmp_path):
    tmp_path.rmdir()
    aged.lose("cp1", "w1")
    text = aged.ok("outdated").text
    for part in (
        "kubernetes ? (1.35.0)",
        "not found in the cluster",
        "does not exist",
        "remove `artifacts.versions.runc`",
    ):
        assert part in text
    assert "to the mirror" not in text


def test_a_current_cluster_is_not_called_up_to_date_without_an_answer(sim):
    sim.inventory += OFFLINE
    sim.ok(f"upgrade --to {CATALOGUE.newest()} {QUIETLY}")
    text = sim.ok("outdated").text
    assert "no server was asked" in text
    assert text.count("nothing is known to be outdated") == 1


def test_an_unfinished_upgrade_comes_first_and_yesterdays_inventory_downgrades_nothing(sim):
    sim.inventory += OFFLINE
    yesterday = sim.inventory
    sim.run(f"upgrade --to {NEW} {QUIETLY}", kill="workers@w1")
    report = sim.ok("outdated --json")
    assert rows(report)["kubernetes"]["installed"] == [OLD, NEW]
    assert report.json["steps"][0]["commands"][0] == ["resume"]
    sim.ok("resume --yes")
    sim.inventory = yesterday
    follow(sim, sim.ok("outdated --json").json["steps"][0])
    assert sim.ok("plan").stdout.startswith("Nothing to change")


@pytest.mark.parametrize("pins", ["containerd: 2.3.99, runc: 1.5.99", "etcd: 3.7.5", "etcd: 3.5.21"])
def test_the_advice_downgrades_nothing_and_is_not_refused_if_the_pins_were_lost(pins):
    sim = bare(("cp1",))
    yesterday = sim.inventory + OFFLINE
    sim.inventory += f"artifacts: {{source: cache, versions: {{{pins}}}}}\n"
    sim.ok("up")
    sim.inventory, before = yesterday, installed(sim)
    for step in sim.ok("outdated --json").json["steps"]:
        follow(sim, step)
        now = installed(sim)
        assert all(Version.parse(now[name][0]) >= Version.parse(before[name][0]) for name in before), step
    assert sim.ok("outdated --json").json["steps"] == []


def test_a_dead_node_counts_with_the_version_that_it_has_reported(sim):
    sim.inventory += OFFLINE
    sim.lose("w2")
    sim.ok(f"upgrade --to {NEW} --limit '!w2' {QUIETLY}")
    found = rows(sim.ok("outdated --json"))
    assert (found["kubernetes"]["installed"], found["kubernetes"]["outdated"]) == ([OLD, NEW], True)
    assert found["runc"]["outdated"] is None


def test_with_a_bundle_no_server_is_asked(aged, tmp_path, monkeypatch):
    publish(tmp_path, runc=later(DEFAULTS["runc"]))
    monkeypatch.setenv("KBOOTSTRAP_BUNDLE", "production.bundle")
    report = aged.ok("outdated --json")
    assert rows(report)["runc"]["newest_patch"] is None
    assert report.json["steps"][0]["commands"][0][:2] == ["bundle", "create"]


def test_kubeadms_cluster_gets_no_command_of_kbootstrap():
    sim = kubeadm()
    sim.inventory += OFFLINE
    report = sim.ok("outdated --json")
    assert installed(sim) == {"kubernetes": [OLD], "etcd": ["3.6.18"], "containerd": ["2.3.7"], "runc": ["1.5.4"]}
    assert any(step["next"].startswith(f"upgrade to {NEW} with kubeadm") for step in report.json["steps"])
    assert not any(step["commands"] for step in report.json["steps"])


@pytest.mark.parametrize(
    ("today", "warning"),
    [("2026-11-29", None), ("2026-11-30", "only until"), ("2027-02-28", "only until"), ("2027-03-01", "since")],
)
def test_the_end_of_life_is_warned_of(aged, monkeypatch, today, warning):
    monkeypatch.setenv("KBOOTSTRAP_TODAY", today)
    found = weak_points(aged)
    warnings = [text for text in aged.ok("validate --json").json["warnings"] if "without targets" not in text]
    assert {"version-outdated", "pin-outdated"} <= found.keys()
    assert ("version-end-of-life" in found, len(warnings)) == (bool(warning), 2 + bool(warning))
    if warning:
        assert f"{warning} its end of life on 2027-02-28" in found["version-end-of-life"]["what"]
        assert found["version-end-of-life"]["commands"] == [["upgrade", "--to", OLD]]
        assert warnings[0].startswith("inventory.yml:4:")


def test_status_judges_what_runs_and_not_what_the_inventory_wishes(aged, monkeypatch):
    monkeypatch.setenv("KBOOTSTRAP_TODAY", "2027-03-01")
    aged.inventory = aged.inventory.replace("1.35.0", OLD)
    assert "1.35 has had no" in weak_points(aged)["version-end-of-life"]["what"]


@pytest.mark.long
def test_a_cluster_past_its_end_of_life_is_operated_and_upgraded(aged, monkeypatch):
    monkeypatch.setenv("KBOOTSTRAP_TODAY", "2028-12-31")
    for command in ("plan", "up", "kubeconfig", "certs renew --yes", "backup run", "reboot --yes", "outdated"):
        aged.ok(command)
    aged.ok(f"restore --identity {KEY_FILE} --yes")
    while (warning := weak_points(aged)["version-end-of-life"])["commands"]:
        follow(aged, warning)
    assert ({*aged.versions().values()}, secrets(aged)) == ({str(CATALOGUE.newest())}, {"saved", "recent"})
    assert "upgrade kbootstrap" in aged.ok("outdated").text
