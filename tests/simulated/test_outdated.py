"""`outdated`, `validate` and `status` say what is outdated, and their advice leads to the newest versions."""

import re

import pytest

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.obtain import mirror_paths
from kbootstrap.model.versions import Version
from tests.support.simulated.clusters import KEY_FILE, NEW, OLD, add_application, bare, secrets
from tests.support.simulated.kubeadm import kubeadm

CATALOGUE = load_catalogue()
DEFAULTS = CATALOGUE.release(Version.parse(OLD)).versions
OFFLINE = "artifacts: {source: cache}\n"
QUIETLY = "--yes --no-probes --no-verify"
PIN = "artifacts:\n  versions:\n    runc: 1.1.0\n"


def later(version):
    known = Version.parse(version)
    return f"{known.series}.{known.patch + 2}"


def publish(mirror, **versions):
    refs = [ArtifactRef(name.replace("_", "-"), version) for name, version in versions.items()]
    for path in mirror_paths(refs, "amd64"):
        (mirror / path).parent.mkdir(parents=True, exist_ok=True)
        (mirror / path).write_text("binary")


def rows(outcome):
    return {row["name"]: row for row in outcome.json["components"]}


def follow(sim, command):
    """Run an advised command. A simulation has no network for probes or `verify`."""
    sim.ok(" ".join([*command, QUIETLY if command[0] == "upgrade" else "--yes"]))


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
        if pin := re.search(r"\{runc: (\S+?)\}", step["next"]):
            aged.inventory = aged.inventory.replace("runc: 1.1.0", f"runc: {pin[1]}")
        follow(aged, step["commands"][0])
    assert {*aged.versions().values()} == {newest[-1]}
    assert aged.ok("outdated").stdout.endswith("up to date\n")


def test_a_mirror_that_lacks_the_version_is_filled_first(aged, tmp_path):
    publish(tmp_path, kube_apiserver="1.35.3")
    report = aged.ok("outdated --json")
    assert (rows(report)["kubernetes"]["newest_patch"], rows(report)["runc"]["newest_patch"]) == ("1.35.3", None)
    for step in report.json["steps"]:
        assert "https://" in aged.ok(" ".join(step["commands"][0])).stdout


def test_without_sources_and_hosts_it_judges_the_inventory(aged, tmp_path):
    tmp_path.rmdir()
    aged.lose("cp1", "w1")
    text = aged.ok("outdated").text
    for part in (
        "kubernetes ? (1.35.0)",
        "judged by the inventory",
        "does not exist",
        "remove `artifacts.versions.runc`",
    ):
        assert part in text
    assert "mirror; then" not in text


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
    assert sim.ok("outdated --json").json["steps"][0]["commands"] == [["upgrade", "--to", NEW]]


def test_kubeadms_cluster_gets_no_command_of_kbootstrap():
    sim = kubeadm()
    sim.inventory += OFFLINE
    report = sim.ok("outdated --json")
    installed = {name: row["installed"] for name, row in rows(report).items()}
    assert installed == {"kubernetes": [OLD], "etcd": ["3.6.18"], "containerd": ["2.3.7"], "runc": ["1.5.4"]}
    assert report.json["steps"][0]["next"].startswith(f"upgrade to {NEW} with kubeadm")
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
    while commands := weak_points(aged)["version-end-of-life"]["commands"]:
        follow(aged, commands[0])
    assert ({*aged.versions().values()}, secrets(aged)) == ({str(CATALOGUE.newest())}, {"saved", "recent"})
    assert "upgrade kbootstrap" in aged.ok("outdated").text
