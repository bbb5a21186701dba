import subprocess
from pathlib import Path

import pytest
import yaml

from kbootstrap.components.cluster.core_addons import coredns, rbac
from kbootstrap.components.cluster.kubectl import with_retries
from kbootstrap.components.cluster.manifests import ManagedObjects, Manifests, ObjectKind, digest_of
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.api import list_path
from kbootstrap.facts.system.paths import ABSENT, PathStat, PathState
from kbootstrap.kube.requests import ApiResponse
from kbootstrap.model.objects.manifests import Object, ObjectKey
from kbootstrap.steps.step import Change
from kbootstrap.transport.timeouts import scale_assignment
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell
from tests.support.responses import failed, listing, ok, printed

YAML = b"""\
# A comment alone makes an empty document.
---
kind: ConfigMap
apiVersion: v1
metadata: {name: one, namespace: kube-system, labels: {mine: x}}
---
kind: ClusterRole
apiVersion: rbac.authorization.k8s.io/v1
metadata: {name: two}
"""
STEP = Manifests.from_yaml("both", YAML)
ONE = ObjectKey("", "ConfigMap", "kube-system", "one")
TWO = ObjectKey("rbac.authorization.k8s.io", "ClusterRole", "", "two")
KINDS = ManagedObjects(
    (ObjectKind("rbac.authorization.k8s.io/v1", "ClusterRole"), ObjectKind("v1", "ConfigMap")),
)


def live(step: Manifests) -> dict[ObjectKey, Object]:
    return {ObjectKey.of(item): item for item in step.objects}


def change(there: dict[ObjectKey, Object], *, written: bool = True, before: bytes = b"") -> Change | None:
    stat = PathStat("file", 0o644, "root", "root", before or STEP.file.content) if written else ABSENT
    return STEP.diff(Facts({KINDS: there, PathState(STEP.file.path): stat}), frozenset())


def test_nothing_to_do() -> None:
    assert change(live(STEP)) is None


def test_a_missing_or_outdated_object_is_applied() -> None:
    due = change({ONE: {**live(STEP)[ONE], "metadata": {"name": "one", "namespace": "kube-system"}}})
    assert due is not None
    assert due.diff == "change ConfigMap kube-system/one\ncreate ClusterRole two"
    assert "apply --server-side" in due.script
    assert due.paths == frozenset()


@pytest.mark.parametrize(("deleted", "restarts"), [("ServiceAccount", True), ("ConfigMap", False)])
def test_pods_get_new_tokens_when_their_service_account_is_recreated(deleted, restarts) -> None:
    [step] = coredns(ctx(TOPOLOGIES["vip"], "cp1"))
    there = {key: item for key, item in live(step).items() if key.kind != deleted}
    seen = Facts({ManagedObjects.of(step.objects): there, PathState(step.file.path): ABSENT})
    due = step.diff(seen, frozenset())
    before, _, _ = due.script.partition("apply --server-side")
    assert ("restart Deployment kube-system/coredns" in due.diff) is restarts
    assert ("--namespace=kube-system rollout restart deployment/coredns" in before) is restarts


def test_a_new_cluster_has_nothing() -> None:
    due = change({}, written=False)
    assert due is not None
    assert due.paths == {STEP.file.path}
    assert due.script.index("base64") < due.script.index("apply")


def test_a_lost_file_is_written_without_applying() -> None:
    due = change(live(STEP), written=False)
    assert due is not None
    assert "apply" not in due.script


def test_an_object_that_is_no_longer_wanted_is_deleted_before_the_file_forgets_it() -> None:
    more = (
        b"\n---\nkind: Role\napiVersion: rbac.authorization.k8s.io/v1\nmetadata: {name: old, namespace: kube-system}\n"
    )
    due = change(live(STEP), before=STEP.file.content + more)
    assert due is not None
    assert due.diff.startswith("delete Role kube-system/old\n")
    deletion = due.script.partition("base64 -d")[0]
    assert "delete Role.rbac.authorization.k8s.io --namespace=kube-system" in deletion
    assert "--selector=app.kubernetes.io/managed-by=kbootstrap --field-selector=metadata.name=old" in deletion


@pytest.mark.parametrize("damaged", [b"{", b"text", b"kind: Role", b"- a"])
def test_a_damaged_file_is_rewritten(damaged: bytes) -> None:
    due = change(live(STEP), before=damaged)
    assert due is not None
    assert "delete" not in due.script


def test_objects_keep_their_labels_and_are_marked() -> None:
    metadata = yaml.safe_load(STEP.file.content.split(b"---")[0])["metadata"]
    assert metadata["labels"] == {"mine": "x", "app.kubernetes.io/managed-by": "kbootstrap"}


def test_any_change_changes_the_digest() -> None:
    changed = Manifests.from_yaml("both", YAML.replace(b"mine: x", b"mine: y"))
    assert digest_of(live(changed)[ONE]) != digest_of(live(STEP)[ONE])
    assert live(changed)[TWO] == live(STEP)[TWO]


def test_all_manifests_are_queried_at_once() -> None:
    other = ManagedObjects((ObjectKind("apps/v1", "Deployment"),))
    script = ManagedObjects.script([KINDS, other])
    assert script.count("curl") == 1
    for path in ("/api/v1/configmaps", "/apis/rbac.authorization.k8s.io/v1/clusterroles", "/apis/apps/v1/deployments"):
        assert f"{path}?labelSelector=app.kubernetes.io/managed-by%3Dkbootstrap&" in script


def test_api_responses_are_parsed() -> None:
    one = {"metadata": {"name": "one", "namespace": "kube-system", "annotations": {"kbootstrap.io/digest": "abc"}}}
    others = ManagedObjects(tuple(ObjectKind("v1", kind) for kind in ("Pod", "Secret", "Service")))
    output = printed(
        listing({"metadata": {"name": "two"}}),
        listing(one),
        ok({"kind": "PodList", "items": None}),
        failed(403),
        ApiResponse(200, text='{"kind":"ServiceList","ite'),
    )
    found = Facts(ManagedObjects.parse([KINDS, others], output))
    assert {key: digest_of(item) for key, item in found[KINDS].items()} == {ONE: "abc", TWO: ""}
    assert found[others] == Facts(ManagedObjects.parse([KINDS], b""))[KINDS] == {}


@pytest.mark.parametrize(
    ("kind", "path"),
    [
        (ObjectKind("v1", "Service"), "/api/v1/services"),
        (ObjectKind("networking.k8s.io/v1", "IngressClass"), "/apis/networking.k8s.io/v1/ingressclasses"),
        (ObjectKind("networking.k8s.io/v1", "NetworkPolicy"), "/apis/networking.k8s.io/v1/networkpolicies"),
        (ObjectKind("policy/v1", "PodDisruptionBudget"), "/apis/policy/v1/poddisruptionbudgets"),
        (ObjectKind("storage.k8s.io/v1", "CSIStorageCapacity"), "/apis/storage.k8s.io/v1/csistoragecapacities"),
        (ObjectKind("v1", "Endpoints"), "/api/v1/endpoints"),
    ],
)
def test_the_api_path_of_a_kind(kind: ObjectKind, path: str) -> None:
    assert list_path(*kind) == path


def test_objects_of_the_cluster_are_applied_from_one_host() -> None:
    assert rbac(ctx(TOPOLOGIES["vip"], "cp2")) == []
    assert coredns(ctx(TOPOLOGIES["vip"], "w1")) == []
    assert len(coredns(ctx(TOPOLOGIES["vip"], "cp1"))) == 1


def test_dns_is_spread_over_hosts_where_there_are_several() -> None:
    def spread(topology: str, name: str) -> tuple[int, int]:
        (step,) = coredns(ctx(TOPOLOGIES[topology], name))
        assert isinstance(step, Manifests)
        spec = next(item for item in step.objects if item["kind"] == "Deployment")["spec"]
        return spec["replicas"], spec["template"]["spec"]["topologySpreadConstraints"][0]["minDomains"]

    assert spread("vip", "cp1") == (2, 2)
    assert spread("single", "solo") == (1, 1)


def test_dns_runs_from_published_images_of_every_version() -> None:
    (step,) = coredns(ctx(TOPOLOGIES["vip"], "cp1"))
    assert isinstance(step, Manifests)
    pod = next(item for item in step.objects if item["kind"] == "Deployment")["spec"]["template"]["spec"]
    # A user's name does not satisfy runAsNonRoot, and a file with a capability needs it in the bounding set.
    assert pod["securityContext"]["runAsUser"] > 0
    assert pod["containers"][0]["securityContext"]["capabilities"] == {"add": ["NET_BIND_SERVICE"], "drop": ["ALL"]}


@pytest.mark.parametrize(
    ("says", "times", "code", "calls"),
    [
        ("failed to allocate IP 10.96.0.10: provided IP is already allocated", 2, 0, 3),
        ("failed to allocate IP 10.96.0.10: provided IP is already allocated", 9, 1, 5),
        ("the server was unable to return a response in the time allotted, but may still be processing it", 1, 0, 2),
        ("the server is currently unable to handle the request", 1, 0, 2),
        ("Unable to connect to the server: http2: client connection lost", 1, 0, 2),
        ("Unable to connect to the server: EOF", 1, 0, 2),
        ("read tcp 127.0.0.1:40112->127.0.0.1:6443: read: connection reset by peer", 1, 0, 2),
        ("spec.ports: Required value", 9, 1, 1),
    ],
)
def test_transient_errors_are_retried(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, says: str, times: int, code: int, calls: int
) -> None:
    program = tmp_path / "kubectl"
    fails = f"[ $(wc -l <{tmp_path}/calls) -gt {times} ] || {{ echo '{says}' >&2; exit 1; }}"
    program.write_text(f"#!/bin/sh\necho >>{tmp_path}/calls\n{fails}\n")
    program.chmod(0o755)
    (tmp_path / "sleep").symlink_to("/bin/true")
    monkeypatch.setattr("kbootstrap.components.cluster.manifests.kubectl", lambda *_, **__: str(program))
    due = change({})
    assert due is not None
    path = {"PATH": f"{tmp_path}:/usr/bin:/bin"}
    done = subprocess.run(["sh", "-eu"], input=due.script, env=path, capture_output=True, text=True, check=False)
    assert (done.returncode, done.stderr.strip()) == (code, says if code else "")
    assert (tmp_path / "calls").read_text().count("\n") == calls


@pytest.mark.parametrize(
    ("error_text", "scale", "attempts"),
    [
        ("Unable to connect to the server: net/http: TLS handshake timeout", 1, 5),
        ("Unable to connect to the server: net/http: TLS handshake timeout", 8, 40),
        ("nodes is forbidden", 8, 1),
    ],
)
def test_transient_errors_get_more_attempts_on_slow_hosts(
    tmp_path: Path, error_text: str, scale: float, attempts: int
) -> None:
    stub = f"sleep() {{ :; }}\nask() {{ echo >>{tmp_path}/asked; echo '{error_text}' >&2; return 1; }}\n"
    result = shell(f"{stub}{scale_assignment(scale)}{with_retries('ask')}", "-eu")
    assert (result.ok, result.errors.strip()) == (False, error_text)
    assert len((tmp_path / "asked").read_text()) == attempts
