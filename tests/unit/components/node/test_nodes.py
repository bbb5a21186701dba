import subprocess
from dataclasses import replace
from pathlib import Path, PurePosixPath

import pytest
import yaml

from kbootstrap.components.binaries import KUBECTL, KUBELET, node_binaries
from kbootstrap.components.cluster.cordons import Uncordon
from kbootstrap.components.cluster.node_labels import ClusterNodes, NodeLabels, NodeMetadata, node_labels
from kbootstrap.components.node.flannel import CNI_SCRIPT, flannel
from kbootstrap.components.node.images import Imported, ImportedImage, ImportedImages, images
from kbootstrap.components.node.kubelet import CONFIG, CONTROL_PLANE_TAINT, kubelet, taints
from kbootstrap.components.shell.scripts import script_paths
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.nodes import CORDONED
from kbootstrap.model.cluster import Cluster, Taint
from kbootstrap.model.sections.settings import Settings
from kbootstrap.steps.delivery import ArtifactFile
from kbootstrap.steps.file import File, Link
from kbootstrap.steps.step import Change, Step
from kbootstrap.steps.unit import Unit
from kbootstrap.transport.timeouts import scale_assignment
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell, standalone
from tests.support.responses import listing, ok

VIP = TOPOLOGIES["vip"]
LOCAL = TOPOLOGIES["local"]


def text(steps: list[Step], path: str) -> str:
    return next(step.content.decode() for step in steps if isinstance(step, File) and str(step.path).endswith(path))


def config(of: Cluster, name: str) -> dict[str, object]:
    loaded: dict[str, object] = yaml.safe_load(text(kubelet(ctx(of, name)), CONFIG.name))
    return loaded


def test_binaries_are_in_versioned_directories() -> None:
    place = ctx(VIP, "w1")
    delivered = [step.path for step in node_binaries(place) if isinstance(step, ArtifactFile)]
    assert PurePosixPath("/opt/kbootstrap/kubelet/1.36.4/kubelet") in delivered
    assert KUBELET.activate(place) == Link(PurePosixPath("/opt/kbootstrap/kubelet/current"), "1.36.4")
    assert f"{place.artifacts['kubelet'].sha256}  kubelet\n" in text(KUBELET.deliver(place), "SHA256SUMS")


def test_early_delivery_changes_nothing_that_runs() -> None:
    steps = node_binaries(ctx(VIP, "w1"))
    assert not [step for step in steps if isinstance(step, Link | Unit)]


def test_flannel_can_be_left_out() -> None:
    assert flannel(ctx(LOCAL, "w1")) == []
    assert not [step for step in node_binaries(ctx(LOCAL, "w1")) if "flannel" in str(step)]


def test_a_control_plane_host_is_tainted_unless_it_is_a_worker_too() -> None:
    assert taints(VIP.host("cp1")) == (CONTROL_PLANE_TAINT,)
    assert taints(TOPOLOGIES["single"].host("solo")) == ()
    assert taints(VIP.host("w1")) == (Taint("dedicated", "db", "NoSchedule"),)
    assert config(VIP, "w1")["registerWithTaints"] == [{"key": "dedicated", "value": "db", "effect": "NoSchedule"}]


def test_the_inventorys_configuration_is_merged_over_ours() -> None:
    changed = {"kubelet": {"config": {"failCgroupV1": False, "authentication": {"webhook": {"cacheTTL": "1m"}}}}}
    rendered = config(replace(VIP, settings=Settings.model_validate(changed)), "w1")
    assert rendered["failCgroupV1"] is False
    assert rendered["authentication"]["webhook"] == {"enabled": True, "cacheTTL": "1m"}  # type: ignore[index]
    assert rendered["authentication"]["anonymous"] == {"enabled": False}  # type: ignore[index]


@pytest.mark.parametrize(
    ("given", "network"), [("10.244.3.1/24", "10.244.3.0/24"), ("10.244.0.65/26", "10.244.0.64/26")]
)
def test_the_cni_configuration_has_the_nodes_subnet(
    given: str, network: str, tmp_path_factory: pytest.TempPathFactory
) -> None:
    directory = tmp_path_factory.mktemp("cni")
    (directory / "net.d").mkdir()
    environment = f"FLANNEL_NETWORK=10.244.0.0/16\nFLANNEL_SUBNET={given}\nFLANNEL_MTU=1450\nFLANNEL_IPMASQ=true\n"
    (directory / "subnet.env").write_text(environment)
    script = standalone(
        step for step in flannel(ctx(VIP, "w1")) if getattr(step, "path", 0) in script_paths(CNI_SCRIPT)
    )
    script = script.replace("/run/flannel", str(directory)).replace("/etc/cni", str(directory))
    subprocess.run(["sh", "-c", script], check=True)
    (written,) = (directory / "net.d").iterdir()
    bridge = yaml.safe_load(written.read_text())["plugins"][0]
    assert bridge["ipam"]["ranges"] == [[{"subnet": network}]]
    assert bridge["mtu"] == 1450


LISTED = b"""\
REF                          TYPE SIZE PLATFORMS LABELS
registry.k8s.io/pause:3.10.2 m    1    linux     a=b,kbootstrap.io/sha256=abc,io.cri-containerd.pinned=pinned
registry.example/pulled:1    m    1    linux     io.cri-containerd.image=managed
"""


def test_images_are_identified_by_their_archive() -> None:
    assert ImportedImages().value(LISTED) == {
        "registry.k8s.io/pause:3.10.2": Imported("abc", pinned=True),
        "registry.example/pulled:1": Imported("", pinned=False),
    }
    assert ImportedImages().value(b"") == {}


def test_only_missing_or_other_images_are_imported() -> None:
    coredns = images(ctx(VIP, "w1"))[1]
    assert isinstance(coredns, ImportedImage)
    digest = coredns.artifact.sha256

    def change(now: Imported | None) -> Change | None:
        return coredns.diff(Facts({ImportedImages(): {coredns.reference: now} if now else {}}), frozenset())

    assert change(Imported(digest, pinned=True)) is None
    for now in (None, Imported("", pinned=False), Imported("other", pinned=True)):
        due = change(now)
        assert due is not None
        assert due.artifact_digests == (digest,)
        assert "io.cri-containerd.pinned=pinned" in due.script
    due = change(Imported(digest, pinned=False))
    assert due is not None
    assert due.artifact_digests == ()


def test_images_missing_locally_are_pulled_by_the_hosts() -> None:
    place = ctx(VIP, "w1")
    only = {"pause": place.artifacts["pause"]}
    assert [step.reference for step in images(replace(place, artifacts=only)) if isinstance(step, ImportedImage)] == [
        "registry.k8s.io/pause:3.10.2"
    ]


def test_the_image_of_a_removed_addon_is_unpinned() -> None:
    last = images(ctx(TOPOLOGIES["single"], "solo"))[-1]
    there = {
        "registry.k8s.io/pause:3.10.1": Imported("old", pinned=True),
        "registry.k8s.io/metrics-server/metrics-server:v0.8.1": Imported("abc", pinned=True),
        "registry.example/theirs:1": Imported("", pinned=True),
    }
    due = last.diff(Facts({ImportedImages(): there}), frozenset())
    assert due is not None
    assert due.title == "unpin registry.k8s.io/metrics-server/metrics-server:v0.8.1"
    assert due.script.endswith("v0.8.1 io.cri-containerd.pinned= >/dev/null")
    there["registry.k8s.io/metrics-server/metrics-server:v0.8.1"] = Imported("abc", pinned=False)
    assert last.diff(Facts({ImportedImages(): there}), frozenset()) is None


def label_change(step: NodeLabels, marks: NodeMetadata | None) -> Change | None:
    return step.diff(Facts({ClusterNodes(): {} if marks is None else {step.node: marks}}), frozenset())


def test_nodes_are_labelled_from_the_first_control_plane_host() -> None:
    assert node_labels(ctx(VIP, "cp2")) == []
    steps = {step.node: step for step in node_labels(ctx(VIP, "cp1")) if isinstance(step, NodeLabels)}
    worker = steps["w1"]
    assert worker.labels == {"node-role.kubernetes.io/worker": "", "disk": "fast"}
    notes = {
        "kbootstrap.io/labels": "disk,node-role.kubernetes.io/worker",
        "kbootstrap.io/taints": "dedicated:NoSchedule",
    }
    there = NodeMetadata(
        {**worker.labels, "theirs": "x"}, frozenset({*worker.taints, Taint("other", "", "NoExecute")}), notes
    )
    assert label_change(worker, there) is None
    due = label_change(
        worker, NodeMetadata({"node-role.kubernetes.io/worker": "", "disk": "slow"}, there.taints, notes)
    )
    assert due is not None
    assert due.diff == "disk=fast"
    assert " taint " not in due.script


def test_labeling_waits_for_an_unregistered_node() -> None:
    worker = next(step for step in node_labels(ctx(VIP, "cp1")) if isinstance(step, NodeLabels) and step.node == "w1")
    due = label_change(worker, None)
    assert due is not None
    assert "wait --for=create node/w1 --timeout=180s" in due.script
    assert "dedicated=db:NoSchedule" in due.script


@pytest.mark.parametrize(("seconds", "answered", "labelled"), [(9, 1, True), (9, 4, True), (1, 99, False)])
def test_a_request_timeout_does_not_end_the_wait(seconds: int, answered: int, labelled: bool, tmp_path: Path) -> None:
    """kubectl gives up after one request timeout, whatever time is left, and blames the condition."""
    worker = next(step for step in node_labels(ctx(VIP, "cp1")) if isinstance(step, NodeLabels))
    due = label_change(replace(worker, seconds=seconds), None)
    assert due is not None
    stub = f"""\
: >{tmp_path}/done
kubectl() {{
  echo "$*" >>{tmp_path}/asked
  [ "$(wc -l <{tmp_path}/asked)" -ge {answered} ] || {{ echo 'timed out' >&2; return 1; }}
  echo "$*" >>{tmp_path}/done
}}
"""
    result = shell(stub + due.script.replace(str(KUBECTL.path()), "kubectl"), "-eu")
    assert (result.ok, "timed out" in result.errors) == (labelled, not labelled)
    assert (" patch node " in (tmp_path / "done").read_text()) is labelled
    assert (" wait " in (tmp_path / "asked").read_text()) is (answered > 1)


def test_labels_and_taints_are_read() -> None:
    nodes = listing(
        {
            "metadata": {"name": "w1", "labels": {"a": "b", "r": ""}},
            "spec": {"taints": [{"effect": "NoSchedule", "key": "k"}]},
        },
        {"metadata": {"name": "w2", "annotations": {"x": "y"}}, "spec": {}},
    )
    assert ClusterNodes().value([nodes]) == {
        "w1": NodeMetadata({"a": "b", "r": ""}, frozenset({Taint("k", "", "NoSchedule")})),
        "w2": NodeMetadata({}, frozenset(), {"x": "y"}),
    }
    assert ClusterNodes().value([ok({"kind": "NodeList", "items": None})]) == {}


def test_a_node_cordoned_by_kbootstrap_is_uncordoned(tmp_path: Path) -> None:
    step = Uncordon("w1")

    def due(marks: NodeMetadata | None) -> Change | None:
        return step.diff(Facts({ClusterNodes(): {} if marks is None else {"w1": marks}}), frozenset())

    assert due(None) is None
    assert due(NodeMetadata({}, frozenset(), {"other": "x"})) is None
    change = due(NodeMetadata({}, frozenset(), {CORDONED: "20260101-000000-ab"}))
    assert change is not None
    assert "20260101-000000-ab" in change.diff
    refusal = tmp_path / "kubectl"
    refusal.write_text("#!/bin/sh\necho forbidden >&2; exit 1\n")
    refusal.chmod(0o755)
    result = shell(scale_assignment(1.0) + change.script.replace(str(KUBECTL.path()), str(refusal)), "-eu")
    assert (result.ok, result.errors.strip()) == (False, "forbidden")
