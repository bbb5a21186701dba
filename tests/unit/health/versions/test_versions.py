"""The steps between versions, the warnings about an inventory, and the newest patches of images and charts."""

from pathlib import PurePosixPath
from types import SimpleNamespace

import pytest

from kbootstrap.artifacts.availability import Lookup, Status, newest_patch
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.errors import InvalidInput
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.releases import ReleaseKey, Revision, StoredRevisions
from kbootstrap.facts.kubernetes.workloads import WorkloadImages
from kbootstrap.health.versions import installed
from kbootstrap.health.versions.components import VersionedComponent, versioned_components
from kbootstrap.health.versions.published import newest_published
from kbootstrap.health.versions.support import next_minor, today, version_warnings
from kbootstrap.model.versions import Version
from tests.support.inventories import BASE, InventoryLoader

V = Version.parse
CURRENT = BASE.replace("1.36.4", "1.36.99")


def component(tmp_path, text, name):
    return next(one for one in versioned_components(InventoryLoader(tmp_path).load(BASE + text)) if one.name == name)


def pin(version):
    return f"set `artifacts: {{versions: {{etcd: {version}}}}}`"


UNPIN = "remove `artifacts.versions.etcd`"


@pytest.mark.parametrize(
    ("running", "pinned", "target", "steps"),
    [
        ("3.6.18", None, "3.6.18", []),
        ("3.6.16", None, "3.6.18", [""]),
        ("3.6.18", "3.6.5", "3.6.18", [UNPIN]),
        ("3.6.18", None, "3.6.20", [pin("3.6.20")]),
        ("3.5.30", "3.5.30", "3.6.18", [UNPIN]),
        ("3.5.21", "3.5.21", "3.6.18", [pin("3.5.26"), UNPIN]),
        ("3.5.21", None, "3.6.18", [pin("3.5.26"), UNPIN]),
        ("3.6.5", "3.7.5", "3.7.5", [pin("3.6.18"), pin("3.7.5")]),
        ("3.5.30", "3.7.5", "3.7.5", [pin("3.6.18"), pin("3.7.5")]),
    ],
)
def test_the_edits_of_etcd_skip_nothing_that_it_needs(running, pinned, target, steps):
    etcd = VersionedComponent("etcd", V("3.6.18"), pinned and V(pinned))
    assert [*etcd.edits(V(running), V(target))] == steps


def test_cilium_goes_one_minor_at_a_time(tmp_path):
    cilium = component(tmp_path, "network: {cni: cilium}\naddons: {cilium: {version: 1.17.3}}\n", "cilium")
    lines = [step.split("`")[1] for step in cilium.edits(V("1.17.3"), V("1.20.99"))]
    assert lines == [f"addons: {{cilium: {{version: {version}}}}}" for version in ("1.18.x", "1.19.x", "1.20.99")]


def test_a_local_chart_goes_one_minor_at_a_time_too(tmp_path):
    (tmp_path / "cilium").mkdir()
    (tmp_path / "cilium/Chart.yaml").write_text("{apiVersion: v2, name: cilium, version: 1.18.2}")
    cilium = component(tmp_path, "network: {cni: cilium}\naddons: {cilium: {chart: cilium}}\n", "cilium")
    assert [edit.split()[-1] for edit in cilium.edits(V("1.18.2"), V("1.20.5"))] == ["1.19.x", "1.20.5"]


@pytest.mark.parametrize(
    ("running", "target"),
    [(["1.35.0", "1.36.8"], "1.36.8"), (["1.35.0", "1.37.1"], "1.37.1"), (["1.36.4", "1.36.99"], "1.36.99")],
)
def test_no_warning_advises_a_downgrade_of_the_newest_hosts(tmp_path, monkeypatch, running, target):
    cluster = InventoryLoader(tmp_path).load(BASE)
    monkeypatch.setenv("KBOOTSTRAP_TODAY", "2027-03-01")
    assert {problem.commands for problem in version_warnings(cluster, [*map(V, running)])} == {
        (("upgrade", "--to", target),)
    }
    assert {problem.commands for problem in version_warnings(cluster)} == {(("outdated",),)}


def test_only_the_images_of_an_add_ons_own_pods_count():
    def workload(image, **labels):
        pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"image": image}]}}
        return {"metadata": {"namespace": "kube-system"}, "spec": {"template": pod}}

    listed = SimpleNamespace(items=[workload("ours", of="traefik"), workload("theirs", app="traefik")])
    assert WorkloadImages((("kube-system", "of=traefik"),)).value([listed]) == {"ours"}


@pytest.mark.parametrize(
    ("text", "warned"),
    [
        ("", []),
        ("artifacts: {versions: {runc: 99.0.0}}\n", []),
        ("artifacts: {versions: {coredns: 1.0.0}}\n", [("pin-outdated", ("artifacts", "versions", "coredns"))]),
        ("addons: {cert-manager: {version: v1.2.0}}\n", [("pin-outdated", ("addons", "cert-manager", "version"))]),
        ("kube_proxy: {mode: ipvs}\n", [("mode-deprecated", ("kube_proxy", "mode"))]),
    ],
)
def test_warnings(tmp_path, text, warned):
    problems = version_warnings(InventoryLoader(tmp_path).load(CURRENT + text))
    assert [(problem.code, problem.location) for problem in problems] == warned
    assert all(problem.warning and problem.commands for problem in problems)


def test_no_minor_is_skipped_before_the_catalogs_first():
    assert (next_minor(V("1.29.3")), next_minor(V("1.34.9")).series, next_minor(V("1.99.0"))) == (
        "1.30.x",
        "1.35",
        None,
    )


def test_a_malformed_date_is_named(monkeypatch):
    monkeypatch.setenv("KBOOTSTRAP_TODAY", "2028")
    with pytest.raises(InvalidInput, match="KBOOTSTRAP_TODAY is not a date"):
        today()


@pytest.mark.parametrize(("patches", "newest"), [({5, 8, 12}, 8), ({5}, 5), ({0, 2}, 2), (set(), None)])
def test_the_newest_patch_is_found_across_gaps_and_below_the_known_one(patches, newest):
    def look_up(version):
        return Lookup("download", "", Status.OK if version.patch in patches else Status.MISSING)

    assert newest_patch(V("1.2.5"), look_up, also_older=True) == (newest and Version(1, 2, newest), None)


def test_a_charts_newest_patch_is_read_from_the_mirrors_index(tmp_path):
    headlamp = component(tmp_path, "addons: {headlamp: {}}\n", "headlamp")
    newer = f"{headlamp.default.series}.{headlamp.default.patch + 1}"
    index = tmp_path / PurePosixPath(headlamp.chart.repository.removeprefix("https://"), "index.yaml")
    index.parent.mkdir(parents=True)
    index.write_text(f"entries: {{headlamp: [{{version: 99.0.0}}, {{version: {newer}}}]}}")
    settings = SourceSettings(mirror=f"file://{tmp_path}")
    assert newest_published(headlamp, headlamp.default, settings).version == V(newer)


def test_the_versions_of_add_ons_are_read_from_their_images_and_releases(monkeypatch):
    monkeypatch.setattr(installed, "decode_release", lambda _: {"chart": {"metadata": {"version": "v1.20.1"}}})
    revision = Revision(ReleaseKey("cert-manager", "cert-manager"), 1, "deployed")
    images = {"ghcr.io/traefik/traefik:v3.6.12@sha256:00", "example.com:5000/traefik:v9.9.9", "busybox"}
    facts = Facts({WorkloadImages(()): images, StoredRevisions((revision,)): {revision: {}}})
    assert dict(installed._of_host(facts)) == {"traefik": V("3.6.12"), "cert-manager": V("1.20.1")}
