"""Where each host's binaries and images come from."""

import hashlib
import re
from dataclasses import replace

import pytest

from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.http.failures import Unavailable
from kbootstrap.artifacts.images.pull import PullSource
from kbootstrap.artifacts.release import ReleaseSource
from kbootstrap.artifacts.source import ProvidedFiles
from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.node.images import PULLED, Imported, ImportedImages, images
from kbootstrap.errors import ArtifactError
from kbootstrap.events import Note
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.binaries import NOT_DELIVERED, DeliveredFile, DeliveredState
from kbootstrap.planning import installed, supply
from kbootstrap.planning.artifacts import architecture_of, release_of
from kbootstrap.planning.binaries import binaries_of, files_of
from kbootstrap.planning.catalogue import COMPONENTS
from kbootstrap.steps.delivery import ArtifactFile
from kbootstrap.transport.capture import OUTPUT_LIMIT
from tests.support.fakes import FakeConnection
from tests.support.golden import contexts

CLUSTER = contexts.TOPOLOGIES["vip"]
RELEASE = release_of(CLUSTER)
PAUSE, COREDNS = map(RELEASE.image_reference, ("pause", "coredns"))


def digest(text):
    return hashlib.sha256(text.encode()).hexdigest()


class Site:
    """Two bare hosts without internet access, and a control machine that has it, Go and an empty cache."""

    def __init__(self, cache):
        self.cache, self.cluster = cache, CLUSTER
        self.architectures = {"cp1": "amd64", "w1": "amd64"}
        self.connections = {name: FakeConnection(name) for name in self.architectures}
        self.files = {name: {} for name in self.architectures}
        self.images = {name: {} for name in self.architectures}
        self.online, self.available = set(), {"download", "pull", "build"}
        self.attempts, self.probes, self.events = [], [], []

    def install(self, host, image=PULLED, content="installed"):
        for ref, path in files_of(binaries_of(CLUSTER, CLUSTER.host(host)), RELEASE).items():
            self.files[host][path] = DeliveredFile(digest(f"{content} {ref.name}"), 0o755)
            self.connections[host].expect(re.compile(f"dd if={path} .*"), f"{content} {ref.name}")
        self.connections[host].expect(re.compile("stat .*"), "1")
        self.connections[host].expect(re.compile("mktemp .*|.* images export .*|rm -f /var/tmp/x"), "/var/tmp/x")
        self.connections[host].expect(re.compile("dd if=/var/tmp/x .*"), f"exported by {host}")
        self.images[host] = dict.fromkeys((PAUSE, COREDNS), Imported(image, pinned=bool(image)))

    def read_facts(self, connection, facts, **_):
        def value(fact):
            if isinstance(fact, DeliveredState):
                return self.files[connection.name].get(fact.path, NOT_DELIVERED)
            if isinstance(fact, ImportedImages):
                return self.images[connection.name]
            self.probes.append(fact)
            return connection.name in self.online

        return Facts({fact: value(fact) for fact in facts})

    def source(self, kind):
        def provide(_source, job, work, _emit):
            self.attempts.append(f"{kind} {job.project_name} {job.arch}")
            if kind not in self.available:
                raise Unavailable(f"no {kind}")
            for name in job.names:
                (work / name).write_text(f"{kind} {name} {job.arch}")
            return ProvidedFiles({name: work / name for name in job.names}, kind)

        return provide

    def supply(self, *targets, **settings):
        self.cluster = contexts.cluster(CLUSTER.hosts, settings)
        hosts = installed.InstalledArtifacts(
            self.cluster, self.connections, self.architectures, self.events.append, self.cache
        )
        self.connections["cp1"].expect(re.compile("readlink .*"), "")
        self.chosen = supply.fetch_cluster_artifacts(hosts, {}, targets or list(self.connections))

    def content(self, host, name):
        return self.chosen.artifacts[host][name].path.read_text()

    def changes(self, host):
        """The deliveries and the changes to images that a plan would have, as titles with their diffs."""
        ctx = contexts.ctx(self.cluster, host)
        ctx = replace(ctx, artifacts=self.chosen.artifacts[host], pulls=frozenset(self.chosen.pulls[host]))
        files = [step for step in COMPONENTS["node-binaries"].steps(ctx) if isinstance(step, ArtifactFile)]
        due = (
            step.diff(self.read_facts(self.connections[host], step.needs()), frozenset())
            for step in (*files, *images(ctx))
        )
        return {change.title: change.diff for change in due if change}

    @property
    def warnings(self):
        return "\n".join(event.text for event in self.events if isinstance(event, Note) and event.level == "warning")


@pytest.fixture
def site(tmp_path, monkeypatch):
    site = Site(Cache(tmp_path))
    monkeypatch.setattr("kbootstrap.facts.fact.read_facts", site.read_facts)
    monkeypatch.setattr(supply, "fetch_host_packages", lambda *_: {})
    for source, kind in {ReleaseSource: "download", PullSource: "pull", BuildSource: "build"}.items():
        monkeypatch.setattr(source, "provide", site.source(kind))
    return site


def test_this_machine_delivers_images_unless_every_node_can_pull(site):
    site.online = {"cp1"}
    site.supply()
    assert site.content("cp1", "pause") == site.content("w1", "pause") == "pull pause amd64"
    assert "because w1 cannot pull it from registry.k8s.io" in site.changes("w1")[f"import image {PAUSE}"]


def test_nodes_that_reach_the_registry_pull_whatever_this_machine_reaches(site):
    site.online, site.available = {"cp1", "w1"}, {"download", "build"}
    site.supply()
    assert {f"pull image {PAUSE}", f"pull image {COREDNS}"} <= site.changes("w1").keys()
    assert {attempt.split()[0] for attempt in site.attempts} == {"download"}


def test_nodes_are_tested_with_their_mirrors_and_proxy(site):
    registries = {"_default": {"mirrors": ["https://nexus.example/repository/hub"], "insecure": True}}
    site.supply(containerd={"registries": registries}, proxy={"http": "http://p:3128", "no_proxy": ["nexus.example"]})
    assert {(one.url, one.verify, one.proxy) for one in site.probes if "pause" in one.url} == {
        ("https://nexus.example/repository/hub/v2/pause/manifests/3.10.2?ns=registry.k8s.io", False, ""),
        ("https://registry.k8s.io/v2/pause/manifests/3.10.2", True, "http://p:3128"),
    }


@pytest.mark.parametrize("image", [PULLED, digest("archive")])
@pytest.mark.parametrize("has_other_builds", [False, True])
def test_an_installed_cluster_needs_nothing_and_keeps_what_it_has(site, image, has_other_builds):
    if has_other_builds:
        site.supply(artifacts={"source": "build"})
        site.attempts.clear()
    site.install("cp1", image)
    site.install("w1", image)
    site.supply()
    assert site.changes("cp1") == site.changes("w1") == {}
    assert site.attempts == site.probes == site.connections["cp1"].commands == []


def test_a_new_worker_gets_what_the_control_plane_runs(site):
    site.supply(artifacts={"source": "build"})
    site.attempts.clear()
    site.install("cp1")
    site.supply("w1")
    assert (site.content("w1", "kubelet"), site.content("w1", "pause")) == ("installed kubelet", "exported by cp1")
    assert site.attempts == []


def test_a_file_above_the_output_limit_is_copied_in_chunks(site):
    site.connections["cp1"].expect(re.compile("stat .*/kubelet .*"), str(OUTPUT_LIMIT + 1))
    for number, chunk in enumerate(("installed", " ", "kubelet")):
        site.connections["cp1"].expect(re.compile(f"dd if=.*/kubelet .* skip={number} .*"), chunk)
    site.install("cp1")
    site.supply("w1")
    assert site.content("w1", "kubelet") == "installed kubelet"


def test_nothing_is_taken_from_a_worker(site):
    site.install("w1", digest("planted"), "planted")
    site.supply()
    assert (site.content("cp1", "runc"), site.content("cp1", "pause")) == ("download runc amd64", "pull pause amd64")


def test_a_damaged_copy_is_not_passed_on(site):
    site.connections["cp1"].expect(re.compile("dd if=.*/runc .*"), "damaged")
    site.install("cp1")
    site.supply("w1")
    assert site.content("w1", "runc") == "download runc amd64"
    assert "does not have its recorded digest" in site.warnings


def test_an_image_that_only_a_worker_has_pulled_is_neither_built_nor_an_obstacle(site):
    site.install("cp1", "")
    site.install("w1", "")
    del site.images["cp1"][COREDNS]
    site.available = {"build"}
    site.supply()
    assert site.attempts == ["pull coredns amd64"]
    assert list(site.changes("cp1")) == [f"pin image {PAUSE}"]
    assert "left to the kubelet on cp1" in site.warnings


def test_a_stopped_containerd_does_not_need_the_network(site):
    site.install("cp1")
    site.images["cp1"], site.available = None, {"build"}
    site.supply("cp1")
    assert not [attempt for attempt in site.attempts if "build" in attempt]


def test_a_new_cluster_without_any_source_of_images_is_refused(site):
    site.available = {"download"}
    with pytest.raises(ArtifactError, match=r"cp1, w1 cannot pull it .* this machine cannot deliver it") as raised:
        site.supply()
    assert "images: registry" in raised.value.hint
    site.supply(artifacts={"images": "registry"})
    assert not [title for title in site.changes("w1") if "image" in title]


def test_an_explicit_source_replaces_files_but_only_if_it_is_available(site):
    site.install("cp1")
    site.install("w1")
    explicit = {"source": "release", "images": "control-machine"}
    site.available = {"build"}
    site.supply(artifacts=explicit)
    assert site.changes("w1") == {}
    assert "using the binaries that the hosts have" in site.warnings
    site.available = {"download", "pull"}
    site.supply(artifacts=explicit)
    assert (site.content("w1", "runc"), site.content("w1", "pause")) == ("download runc amd64", "pull pause amd64")


def test_an_unavailable_new_version_names_the_installed_one(site):
    site.install("cp1")
    site.connections["cp1"].expect("readlink /opt/kbootstrap/runc/current", "1.5.4")
    site.available = set()
    with pytest.raises(ArtifactError) as raised:
        site.supply("cp1", artifacts={"versions": {"runc": "1.5.99"}})
    assert "`artifacts: {versions: {runc: 1.5.4}}`" in raised.value.hint


def test_an_architecture_gets_only_what_its_hosts_run(site):
    site.install("cp1")
    site.architectures["w1"] = "arm64"
    site.supply()
    assert (site.content("w1", "runc"), site.content("w1", "pause")) == ("download runc arm64", "pull pause arm64")
    assert not {"kube-apiserver", "etcd", "kubectl"} & site.chosen.artifacts["w1"].keys()


@pytest.mark.parametrize(("available", "cached"), [("pull", ["agnhost"]), ("build", [])])
def test_the_test_image_is_pulled_ahead_but_never_built_or_required(site, available, cached):
    site.available = {available}
    supply.cache_test_image(installed.InstalledArtifacts(CLUSTER, {}, {}, site.events.append, site.cache), "amd64")
    assert [one.artifact.ref.name for one in site.cache.contents()] == cached


def test_a_playbook_may_deliver_the_binaries_of_another_role(site):
    site.supply("w1")
    ctx = replace(contexts.ctx(CLUSTER, "w1"), artifacts=site.chosen.artifacts["w1"])
    assert COMPONENTS["control-plane-binaries"].steps(ctx)[0].artifact in site.chosen.all


def test_an_unsupported_architecture_is_named():
    with pytest.raises(ArtifactError, match=r"w1: .* riscv64"):
        architecture_of("w1", "riscv64")


@pytest.mark.parametrize("topology", contexts.TOPOLOGIES)
def test_a_host_gets_exactly_the_binaries_that_its_components_deliver(topology):
    cluster = contexts.TOPOLOGIES[topology]
    for host in {host.roles: host for host in cluster.hosts}.values():
        ctx = contexts.ctx(cluster, host.name)
        files = files_of(binaries_of(cluster, host), ctx.release)
        own = replace(ctx, artifacts={ref.name: ctx.artifacts[ref.name] for ref in files})
        steps = [
            step for component, _ in contexts.steps(cluster, host.name) for step in COMPONENTS[component].steps(own)
        ]
        assert {step.path for step in steps if isinstance(step, ArtifactFile)} == set(files.values())


def without_auth_image(site, **addons):
    """Supply the hosts from a cache with all that an earlier release's bundle has."""
    addons, get = {"logs": {}, **addons}, site.cache.find
    site.supply(addons=addons)
    site.cache.find = lambda wanted: {ref: file for ref, file in get(wanted).items() if ref.name != "vmauth"}
    site.supply(addons=addons, artifacts={"source": "cache", "images": "control-machine"})


def test_a_bundle_without_the_auth_image_installs_open_stores_and_says_so(site):
    without_auth_image(site)
    assert (site.chosen.has_store_auth, "vlagent" in site.chosen.artifacts["w1"]) == (False, True)
    assert "any pod can read and write the data of logs, since the bundle or cache lacks" in site.warnings
    assert [title for title in site.changes("w1") if "vmauth" in title] == []


def test_such_a_bundle_does_not_open_closed_stores(site):
    site.install("cp1")
    site.images["cp1"][RELEASE.image_reference("vmauth")] = Imported(digest("vmauth"), pinned=True)
    without_auth_image(site)
    assert (site.chosen.has_store_auth, site.content("w1", "vmauth")) == (True, "exported by cp1")


def test_the_tenants_views_cannot_do_without_that_image(site):
    with pytest.raises(ArtifactError, match="vmauth"):
        without_auth_image(site, **{"tenant-views": {}})
