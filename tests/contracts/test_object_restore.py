"""Restores of single objects, with a real apiserver and controllers. An earlier listing stands in for the backup."""

import base64
import json
import time
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from kbootstrap.backups.objects.api import FEW_NAMESPACES, Key, Listing, ObjectApi
from kbootstrap.backups.objects.apply import apply_steps
from kbootstrap.backups.objects.backup import read_unlisted
from kbootstrap.backups.objects.diff import compare
from kbootstrap.backups.objects.kinds import TRANSIENT
from kbootstrap.backups.objects.manifests import comparable
from kbootstrap.backups.objects.plan import ObjectStep, plan_objects
from kbootstrap.backups.objects.readiness import await_workloads
from kbootstrap.backups.objects.scope import Scope, object_arguments, select_for_restore
from kbootstrap.errors import InvalidInput, PreflightFailed
from kbootstrap.events import ChangeMade, Event, Note, Progress, Sink, ignore
from kbootstrap.kube.client import ApiError, Client, Response
from tests.support.contracts.cached import program
from tests.support.contracts.loopback_cluster import Loopback, made

POD = {"containers": [{"name": "web", "image": "web:1", "args": ["a && b >é"]}], "terminationGracePeriodSeconds": 0}
WORKLOAD = {"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": POD}}
JOB = {"template": {"spec": {**POD, "restartPolicy": "Never"}}}
CLAIM = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
VOLUME = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "hostPath": {"path": "/nowhere"}}
SCHEMA = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
CONTROLLERS = (
    "deployment,replicaset,job,persistentvolume-binder,serviceaccount-token,root-ca-cert-publisher,endpoint,cronjob"
)
RBAC = "rbac.authorization.k8s.io/v1"


class Cluster:
    """The loopback cluster, with the steps of a restore as methods."""

    def __init__(self, host: Loopback) -> None:
        self.kubectl, self.has, self.api = host.kubectl, host.has, ObjectApi.of(host.control_plane.api.access)

    def create(self, *objects: dict[str, Any]) -> None:
        self.kubectl("apply --server-side --validate=ignore --filename=-", *objects)

    def get(self, what: str) -> dict[str, Any]:
        return json.loads(self.kubectl(f"get {what} --output=json --show-managed-fields"))

    def read(self, *namespaces: str) -> Listing:
        return self.api.read(namespaces, TRANSIENT, None)

    def plan(
        self, backup: Listing, scope: Scope, *, overwrite: bool = False, suspend: bool = False, seconds: float = 30
    ) -> list[ObjectStep]:
        selected = select_for_restore(scope, backup, lambda _name: None)
        return plan_objects(
            backup,
            selected,
            self.api,
            lambda _missing: {},
            ignore,
            seconds,
            overwrite=overwrite,
            suspend_cronjobs=suspend,
        )

    def restore(self, backup: Listing, scope: Scope, emit: Sink = ignore, *, overwrite: bool = False) -> dict[Key, str]:
        return apply_steps(self.plan(backup, scope, overwrite=overwrite), backup, self.api, emit, 10)


@pytest.fixture(scope="module")
def cluster(loopback: Loopback) -> Cluster:
    scratch = loopback.control_plane.scratch
    options = (
        f"--kubeconfig={scratch.path('admin.conf')}",
        f"--service-account-private-key-file={scratch.path('sa.key')}",
    )
    manager = (program("kube-controller-manager"), "--leader-elect=false", "--secure-port=0")
    scratch.start("workloads", (*manager, *options, f"--controllers={CONTROLLERS}"))
    return Cluster(loopback)


def until(condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 30
    while not condition():
        assert time.monotonic() < deadline
        time.sleep(0.1)


def crd(kind: str, **more: object) -> dict[str, Any]:
    spec = {
        "group": "shop.test",
        "scope": "Namespaced",
        "names": {"plural": f"{kind.lower()}s", "kind": kind},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": SCHEMA}],
    }
    return made("CustomResourceDefinition", f"{kind.lower()}s.shop.test", "apiextensions.k8s.io/v1", spec=spec | more)


def with_metadata(item: dict[str, Any], **metadata: object) -> dict[str, Any]:
    return {**item, "metadata": {**item["metadata"], **metadata}}


def owned(item: dict[str, Any], owner: dict[str, Any]) -> dict[str, Any]:
    reference = {name: owner[name] for name in ("apiVersion", "kind")} | {"controller": True}
    return with_metadata(
        item, ownerReferences=[reference | {name: owner["metadata"][name] for name in ("name", "uid")}]
    )


def notes(steps: list[ObjectStep]) -> dict[str, str]:
    return {str(step.key): f"{step.action}: {step.note}" for step in steps}


class Killed(Exception):
    """Stands for the end of the process."""


def test_a_deleted_namespace_comes_back_although_runs_are_killed(cluster: Cluster) -> None:
    token = made("Secret", "shop/token", type="kubernetes.io/service-account-token")
    cluster.create(
        crd("Database"),
        made("Namespace", "shop"),
        made("ServiceAccount", "shop/default", imagePullSecrets=[{"name": "registry"}]),
        with_metadata(token, annotations={"kubernetes.io/service-account.name": "default"}),
        made("PersistentVolume", "kept", spec={**VOLUME, "persistentVolumeReclaimPolicy": "Retain"}),
        made("PersistentVolumeClaim", "shop/data", spec=CLAIM),
        made("Deployment", "shop/web", "apps/v1", spec={**WORKLOAD, "replicas": 1}),
        made("Service", "shop/web", spec={"type": "NodePort", "selector": {"a": "b"}, "ports": [{"port": 80}]}),
        made("Job", "shop/migrate", "batch/v1", spec=JOB),
        made("Job", "shop/broken", "batch/v1", spec={**JOB, "backoffLimit": 0}),
    )
    for job, phase, condition in (("migrate", "Succeeded", "Complete"), ("broken", "Failed", "Failed")):
        pods = f"-n shop get pods --selector=job-name={job} --output=name"
        until(lambda pods=pods: cluster.kubectl(pods))
        status = json.dumps({"status": {"phase": phase}})
        cluster.kubectl(f"-n shop patch {cluster.kubectl(pods)} --subresource=status --patch='{status}'")
        cluster.kubectl(f"-n shop wait job/{job} --for=condition={condition}")
    cluster.create(made("Database", "shop/orders", "shop.test/v1", spec={"size": 1}))
    cluster.create(owned(made("Secret", "shop/orders", stringData={"a": "b"}), cluster.get("-n shop database/orders")))
    cluster.kubectl("-n shop wait pvc/data --for=jsonpath={.status.phase}=Bound")
    backup, scope = cluster.read("shop"), Scope(("shop",))
    cluster.kubectl("-n shop delete pvc/data namespace/shop crd/databases.shop.test --wait=false")
    with pytest.raises(PreflightFailed) as refused:
        cluster.plan(backup, scope, seconds=0)
    assert "Namespace shop is terminating" in str(refused.value.problems)
    with pytest.raises(InvalidInput, match="shop was deleted at"):
        cluster.plan(cluster.read("shop"), scope)

    def kill(event: Event) -> None:
        if isinstance(event, ChangeMade) and event.title.split()[1] in ("PersistentVolume", "Job", "Database"):
            raise Killed

    for _ in backup.objects:
        try:
            assert cluster.restore(backup, scope, kill) == {}
            break
        except Killed:
            continue

    assert {step.action for step in cluster.plan(backup, scope)} == {"skip"}
    cluster.kubectl("-n shop wait pvc/data --for=jsonpath={.status.phase}=Bound")
    live = cluster.read("shop")
    assert [str(one.key) for one in compare(backup, live, scope)] == ["Secret shop/token"]
    assert live.objects[Key("", "Secret", "shop", "token")]["data"]["token"]
    uids = {item["metadata"]["uid"] for item in live.objects.values()}
    for key, item in live.objects.items():
        if key.kind == "ReplicaSet" or key[1:] == ("Secret", "shop", "orders"):
            assert item["metadata"]["ownerReferences"][0]["uid"] in uids
    assert [key.name[:4] for key in live.objects if key.kind in ("Pod", "ReplicaSet")] == ["web-", "web-"]
    assert cluster.get("-n shop job/migrate")["status"]["conditions"][-1]["type"] == "Complete"
    cluster.create(made("Deployment", "shop/web", "apps/v1", spec={**WORKLOAD, "replicas": 2}))  # must not conflict


def test_a_creation_whose_response_is_lost_is_finished(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    names = [f"lost-{number}" for number in range(FEW_NAMESPACES + 1)]
    service = {"type": "NodePort", "ports": [{"port": 80}]}
    cluster.create(*(made("Namespace", name) for name in names))
    cluster.create(
        *(
            made(kind, f"{name}/web", **more)
            for name in names
            for kind, more in (("ConfigMap", {}), ("Service", {"spec": service}))
        )
    )
    until(lambda: all(cluster.has(f"-n {name} serviceaccount/default") for name in names))
    backup, scope, exchange = cluster.read(*names), Scope(tuple(names)), Client._exchange
    assert {key.namespace for key in backup.objects if key.kind == "ConfigMap"} == {*names}
    for name in names:
        cluster.kubectl(f"-n {name} delete configmap/web service/web")

    def repeating(api: Client, method: str, url: str, *request: Any) -> Response:
        if method == "POST" or "force=true" in url:
            exchange(api, method, url, *request)
        return exchange(api, method, url, *request)

    monkeypatch.setattr(Client, "_exchange", repeating)
    events: list[Event] = []
    assert cluster.restore(backup, scope, events.append) == {}
    assert not [event for event in events if isinstance(event, Note)]
    assert compare(backup, cluster.read(*names), scope) == []
    assert [one["manager"] for one in cluster.get("-n lost-0 service/web")["metadata"]["managedFields"]] == ["kubectl"]


def test_plain_objects_get_their_manager_with_one_request_that_overwrites_nothing(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    one_request = {
        "configmap/applied": with_metadata(
            made("ConfigMap", "plain/applied", data={"a.b": "", "c": "é"}), labels={"a": "b"}
        ),
        "secret/typed": made("Secret", "plain/typed", stringData={"a": "é\n"}, data={"b": "/w=="}, immutable=True),
        "secret/login": made("Secret", "plain/login", type="kubernetes.io/basic-auth", stringData={"username": "a"}),
    }
    two_requests = {
        "configmap/shared": made("ConfigMap", "plain/shared", data={"a": "b"}),
        "configmap/held": with_metadata(made("ConfigMap", "plain/held"), finalizers=["shop.test/hold"]),
    }
    cluster.create(made("Namespace", "plain"), *one_request.values(), *two_requests.values())
    cluster.kubectl("-n plain create secret generic created --from-literal=a=b --field-manager='a&b=c'")
    cluster.kubectl("-n plain label configmap/shared a=b")
    until(lambda: cluster.has("-n plain serviceaccount/default"))
    names = [*one_request, "secret/created", *two_requests]

    def state() -> list[object]:
        items = [cluster.get(f"-n plain {name}") for name in names]
        return [
            (comparable(item), [{**one, "time": ""} for one in item["metadata"]["managedFields"]]) for item in items
        ]

    def delete() -> None:
        cluster.kubectl("""-n plain patch configmap/held --type=merge --patch='{"metadata":{"finalizers":null}}'""")
        cluster.kubectl(f"-n plain delete {' '.join(names)}")

    backup, scope, before, exchange, writes = cluster.read("plain"), Scope(("plain",)), state(), Client._exchange, []

    def counting(api: Client, method: str, *request: Any) -> Response:
        writes.extend([method] * (method != "GET"))
        return exchange(api, method, *request)

    delete()
    with monkeypatch.context() as patch:
        patch.setattr(Client, "_exchange", counting)
        assert cluster.restore(backup, scope) == {}
    assert (state(), len(writes)) == (before, 4 + 2 * 2)

    delete()
    steps, events = cluster.plan(backup, scope), []
    cluster.create(made("ConfigMap", "plain/applied", data={"c": "newer"}))
    cluster.kubectl("-n plain create secret generic created --from-literal=a=newer --field-manager='a&b=c'")
    assert apply_steps(steps, backup, cluster.api, events.append, 10) == {}
    assert cluster.get("-n plain configmap/applied")["data"] == {"c": "newer"}
    assert base64.b64decode(cluster.get("-n plain secret/created")["data"]["a"]) == b"newer"
    assert sum("something else has just created it" in str(event) for event in events) == 2


def test_existing_objects_are_skipped_unless_overwritten(cluster: Cluster) -> None:
    def release(revision: int, status: str) -> dict[str, Any]:
        record = made("Secret", f"edited/web.v{revision}", type="helm.sh/release.v1", stringData={"release": status})
        return with_metadata(record, labels={"name": "web"})

    secret = made("Secret", "edited/login", stringData={"password": "first-value", "user": "same-value"})
    cluster.create(made("Namespace", "edited"), release(1, "deployed"))
    cluster.kubectl("apply --validate=ignore --filename=-", secret)
    until(lambda: cluster.has("-n edited serviceaccount/default"))
    backup, scope = cluster.read("edited"), Scope(("edited",))
    cluster.kubectl("apply --validate=ignore --filename=-", secret | {"stringData": {"password": "second-value"}})
    cluster.kubectl("-n edited delete secret/web.v1")
    cluster.create(release(2, "upgraded"))

    changed, *others = compare(backup, cluster.read("edited"), scope)
    assert [(one.change, one.key.name) for one in others] == [("deleted", "web.v1"), ("created", "web.v2")]
    assert "+  password: '*** (changed)'" in changed.diff
    for value in ("first-value", "second-value", "same-value"):
        assert value not in changed.diff
        assert base64.b64encode(value.encode()).decode() not in changed.diff
    planned = notes(cluster.plan(backup, scope))
    assert planned["Secret edited/login"] == "skip: exists and differs; --overwrite replaces it"
    assert planned["Secret edited/web.v1"] == "skip: Helm has changed the release edited/web since"
    [step] = cluster.plan(backup, Scope(objects=("secrets/login",)), overwrite=True)
    assert step.loss == "overwrite the changed values of Secret edited/login: password"
    assert cluster.restore(backup, Scope(objects=("secrets/login",)), overwrite=True) == {}
    assert base64.b64decode(cluster.get("-n edited secret/login")["data"]["password"]) == b"first-value"


def test_rejected_objects_do_not_stop_the_others(cluster: Cluster) -> None:
    service = made("Service", "strict/web", spec={"type": "LoadBalancer", "externalTrafficPolicy": "Local"})
    service["spec"]["ports"] = [{"port": 80}]
    database = {**WORKLOAD, "replicas": 0, "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": CLAIM}]}
    cluster.create(
        made("Namespace", "strict"),
        service,
        made("PersistentVolumeClaim", "strict/data-db-0", spec=CLAIM | {"storageClassName": "none"}),
        made("StatefulSet", "strict/db", "apps/v1", spec=database),
        made("ConfigMap", "strict/settings"),
    )
    until(lambda: cluster.has("-n strict controllerrevisions"))
    backup, scope, taken = cluster.read("strict"), Scope(("strict",)), cluster.get("-n strict service/web")["spec"]
    cluster.kubectl("-n strict delete service/web pvc/data-db-0 statefulset/db configmap/settings")
    until(lambda: not cluster.has("-n strict controllerrevisions"))
    limit = {"type": "PersistentVolumeClaim", "max": {"storage": "1Mi"}}
    cluster.create(
        made("Service", "default/thief", spec=taken), made("LimitRange", "strict/a", spec={"limits": [limit]})
    )

    events: list[Event] = []
    failures = cluster.restore(backup, scope, events.append)
    assert [key.name for key in failures] == ["data-db-0", "db"]
    assert "maximum storage usage" in next(iter(failures.values()))
    assert cluster.has("-n strict configmap/settings")
    assert len([event for event in events if isinstance(event, Note) and "is taken" in event.text]) == 3
    cluster.create(made("LimitRange", "strict/a", spec={"limits": [limit | {"max": {"storage": "1Ti"}}]}))
    time.sleep(0.5)  # until the apiserver uses it
    assert cluster.restore(backup, scope) == {}
    cluster.kubectl("-n strict wait statefulset/db --for=jsonpath={.status.updateRevision}")
    [revision] = cluster.get("-n strict controllerrevisions")["items"]
    assert Key.of(revision) in backup.objects


def test_a_webhook_is_retried_until_its_own_deployment_is_back(cluster: Cluster) -> None:
    settings = made("ConfigMap", "hooked/settings")
    server = made("Deployment", "hooked/webhook", "apps/v1", spec={**WORKLOAD, "replicas": 0})
    cluster.create(made("Namespace", "hooked"), with_metadata(settings, labels={"checked": "yes"}), server)
    backup = cluster.read("hooked")
    cluster.kubectl("-n hooked delete configmap/settings deployment/webhook")
    webhook = {
        "name": "check.shop.test",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "clientConfig": {"service": {"namespace": "hooked", "name": "webhook"}},
        "objectSelector": {"matchLabels": {"checked": "yes"}},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["configmaps"]}],
    }
    cluster.create(
        made("ValidatingWebhookConfiguration", "check", "admissionregistration.k8s.io/v1", webhooks=[webhook])
    )
    time.sleep(0.5)  # until the apiserver uses it
    titles = []

    def answer_once_deployed(event: Event) -> None:
        if isinstance(event, Progress):
            return
        assert isinstance(event, ChangeMade)
        titles.append(event.title)
        if "Deployment" in event.title:
            cluster.kubectl("delete validatingwebhookconfiguration/check")

    scope = Scope(objects=("cm/settings", "deploy/webhook"))
    assert cluster.restore(backup, scope, answer_once_deployed) == {}
    assert titles[-2:] == ["create Deployment hooked/webhook", "create ConfigMap hooked/settings"]


def test_a_claim_whose_storage_is_gone_gets_a_new_volume_with_a_warning(cluster: Cluster) -> None:
    volume = made("PersistentVolume", "dynamic", spec={**VOLUME, "persistentVolumeReclaimPolicy": "Delete"})
    provisioned = with_metadata(volume, annotations={"pv.kubernetes.io/provisioned-by": "shop.test/disks"})
    cluster.create(provisioned, made("PersistentVolumeClaim", "default/cache", spec=CLAIM | {"volumeName": "dynamic"}))
    cluster.kubectl("wait pvc/cache --for=jsonpath={.status.phase}=Bound")
    backup, scope = cluster.read("default"), Scope(objects=("pvc/cache",))
    cluster.kubectl("delete pvc/cache")
    cluster.kubectl("wait pv/dynamic --for=jsonpath={.status.phase}=Released")
    with pytest.raises(PreflightFailed, match="still being deleted"):
        cluster.plan(backup, scope, seconds=0)
    cluster.kubectl("delete pv/dynamic")
    assert "gets a new, empty volume" in notes(cluster.plan(backup, scope))["PersistentVolumeClaim default/cache"]
    assert cluster.restore(backup, scope) == {}
    assert "volumeName" not in cluster.get("pvc/cache")["spec"]
    assert [step.hides_data for step in cluster.plan(backup, scope)] == [True]


def test_a_claim_gets_the_volume_that_an_earlier_run_held_back(cluster: Cluster) -> None:
    claim = made("PersistentVolumeClaim", "default/held", spec=CLAIM | {"volumeName": "held"})
    cluster.create(made("PersistentVolume", "held", spec=VOLUME), claim)
    cluster.kubectl("wait pvc/held --for=jsonpath={.status.phase}=Bound")
    backup, scope = cluster.read("default"), Scope(objects=("pvc/held",))
    cluster.kubectl("delete pvc/held pv/held")
    assert apply_steps(cluster.plan(backup, scope)[1:], backup, cluster.api, ignore, 10) == {}
    assert [step.action for step in cluster.plan(backup, scope)] == ["create", "skip"]


def test_a_partitioned_rollout_comes_back_as_it_was_and_scaling_it_down_is_a_loss(cluster: Cluster) -> None:
    def images() -> list[str]:
        return [pod["spec"]["containers"][0]["image"] for pod in cluster.get("-n canary pods")["items"]]

    def kill(event: Event) -> None:
        if isinstance(event, ChangeMade) and "StatefulSet" in event.title:
            raise Killed

    spec = WORKLOAD | {
        "replicas": 2,
        "revisionHistoryLimit": 0,
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"rollingUpdate": {"partition": 1}},
        "persistentVolumeClaimRetentionPolicy": {"whenScaled": "Delete"},
    }
    cluster.create(made("Namespace", "canary"), made("StatefulSet", "canary/db", "apps/v1", spec=spec))
    until(lambda: images() == ["web:1", "web:1"])
    cluster.kubectl("-n canary set image statefulset/db web=web:2")
    cluster.kubectl("-n canary delete pod/db-1 --ignore-not-found")
    cluster.kubectl("-n canary wait statefulset/db --for=jsonpath={.status.updatedReplicas}=1")
    backup, scope = cluster.read("canary"), Scope(("canary",))
    cluster.kubectl("-n canary delete statefulset/db --cascade=foreground")
    with pytest.raises(Killed):
        cluster.restore(backup, scope, kill)
    assert cluster.restore(backup, scope, overwrite=True) == {}
    until(lambda: len(images()) == 2)
    assert images() == ["web:1", "web:2"]
    assert compare(backup, cluster.read("canary"), scope) == []

    cluster.kubectl("-n canary scale statefulset/db --replicas=3")
    until(lambda: len(images()) == 3)
    loss = "scale StatefulSet canary/db from 3 to 2, which deletes the claims of db-2"
    assert [step.loss for step in cluster.plan(backup, scope, overwrite=True) if step.loss] == [loss]
    cluster.kubectl("-n canary delete statefulset/db --cascade=orphan")
    adopting = cluster.plan(backup, scope)[-1]
    assert (adopting.loss, adopting.manifest["spec"]["replicas"]) == (loss, 2)


def test_dependencies_are_restored_or_named_and_readiness_is_reported(cluster: Cluster) -> None:
    helm = {"meta.helm.sh/release-name": "web", "meta.helm.sh/release-namespace": "needy"}
    grant = {
        "roleRef": {"kind": "ClusterRole", "name": "reader"},
        "subjects": [{"kind": "ServiceAccount", "namespace": "needy", "name": "web"}],
    }
    pod = POD | {"priorityClassName": "high", "runtimeClassName": "sandbox", "serviceAccountName": "web"}
    spec = WORKLOAD | {"template": {"metadata": {"labels": {"a": "b"}}, "spec": pod}}
    objects = (
        made("PriorityClass", "high", "scheduling.k8s.io/v1", value=9),
        made("RuntimeClass", "sandbox", "node.k8s.io/v1", handler="runc"),
        made("ClusterRole", "reader", RBAC),
        with_metadata(made("ClusterRole", "viewer", RBAC), annotations=helm),
        made("ClusterRole", "unrelated", RBAC),
        made("ClusterRoleBinding", "web", RBAC, **grant),
        made("RoleBinding", "default/web", RBAC, **grant),
        made("ServiceAccount", "needy/web"),
        with_metadata(made("Secret", "needy/web.v1", type="helm.sh/release.v1"), labels={"name": "web"}),
        made("Deployment", "needy/web", "apps/v1", spec=spec),
    )
    cluster.create(made("Namespace", "needy"), *objects)
    until(lambda: cluster.has("-n needy pods"))
    backup, scope = cluster.read("needy"), Scope(("needy",))
    cluster.kubectl("delete --filename=-", *objects)
    until(lambda: not cluster.has("-n needy pods"))

    steps = cluster.plan(backup, scope)
    assert notes(steps)["PriorityClass high"] == "create: needed by Deployment needy/web"
    assert notes(steps)["ClusterRoleBinding web"].endswith("grants ClusterRole reader to ServiceAccount needy/web")
    named = [step.key for step in steps if step.on_request]
    assert [*map(str, named)] == [
        "ClusterRole reader",
        "ClusterRole viewer",
        "ClusterRoleBinding web",
        "RoleBinding default/web",
    ]

    def state() -> tuple[int, str]:
        [workload] = await_workloads(cluster.api, {step.key for step in steps}, 0)
        return workload.ready, workload.reason

    assert cluster.restore(backup, Scope(objects=("deploy/web",))) == {}
    until(lambda: 'serviceaccount "web" not found' in state()[1])
    assert cluster.restore(backup, scope) == {}
    assert not cluster.has("clusterrolebinding/web")
    until(lambda: state()[1].endswith(": Pending"))
    ready = json.dumps({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}})
    cluster.kubectl(f"-n needy patch {cluster.kubectl('-n needy get pods -o name')} --subresource=status -p '{ready}'")
    until(lambda: state() == (1, ""))
    cluster.kubectl("-n needy set image deployment/web web=web:2")
    assert state()[0] == 0, "the pod of the earlier template does not count"

    namespace, *names = object_arguments(named, backup).split()[1::2]
    assert cluster.restore(backup, Scope(("needy", namespace), tuple(names))) == {}
    assert not any(step.on_request for step in cluster.plan(backup, scope))


def test_revoked_access_is_not_restored_silently(cluster: Cluster) -> None:
    token = made("Secret", "revoked/ci", type="kubernetes.io/service-account-token")
    grant = {"roleRef": {"kind": "ClusterRole", "name": "admin"}, "subjects": [{"kind": "User", "name": "eve"}]}
    cluster.create(
        made("Namespace", "revoked"),
        made("ServiceAccount", "revoked/ci"),
        with_metadata(token, annotations={"kubernetes.io/service-account.name": "ci"}),
        made("RoleBinding", "revoked/eve", RBAC, **grant),
    )
    until(lambda: cluster.get("-n revoked secret/ci").get("data"))
    backup, scope = cluster.read("revoked"), Scope(("revoked",))
    cluster.kubectl("-n revoked delete secret/ci rolebinding/eve")
    planned = notes(cluster.plan(backup, scope, overwrite=True))
    assert planned["RoleBinding revoked/eve"] == "create: grants ClusterRole admin to User eve"
    assert planned["Secret revoked/ci"].startswith("skip: its deletion revoked the token")
    [step] = cluster.plan(backup, Scope(("revoked",), ("secret/ci",)))
    assert (step.action, step.warning) == ("create", True)


def test_the_plan_says_which_cronjobs_run_at_once(cluster: Cluster) -> None:
    spec = {"schedule": "@yearly", "jobTemplate": {"spec": JOB}, "suspend": True}
    names, status = ("deleted", "paused"), json.dumps({"status": {"lastScheduleTime": "2020-01-01T00:00:00Z"}})
    cluster.create(made("Namespace", "cron"), *(made("CronJob", f"cron/{n}", "batch/v1", spec=spec) for n in names))
    cluster.kubectl(f"-n cron patch cronjob deleted paused --subresource=status --patch='{status}'")
    backup, scope = cluster.read("cron"), Scope(("cron",))
    for name in names:
        backup.objects[Key("batch", "CronJob", "cron", name)]["spec"]["suspend"] = False
    cluster.kubectl("-n cron delete cronjob/deleted")

    suspended = cluster.plan(backup, scope, overwrite=True, suspend=True)[-2:]
    assert [(step.manifest["spec"]["suspend"], "due" in step.note) for step in suspended] == [(True, False)] * 2
    planned = notes(cluster.plan(backup, scope, overwrite=True))
    assert "next runs on its schedule" in planned["CronJob cron/deleted"]
    assert "runs at once" in planned["CronJob cron/paused"]
    assert cluster.restore(backup, scope, overwrite=True) == {}
    until(lambda: cluster.has("-n cron jobs"))
    assert [job["metadata"]["name"].split("-")[0] for job in cluster.get("-n cron jobs")["items"]] == ["paused"]


def test_custom_resources_are_read_without_their_conversion_webhook(cluster: Cluster, loopback: Loopback) -> None:
    def versions(storage: str) -> list[dict[str, Any]]:
        return [{"name": name, "served": True, "storage": name == storage, "schema": SCHEMA} for name in ("v2", "v1")]

    webhook = {"conversionReviewVersions": ["v1"], "clientConfig": {"service": {"namespace": "gone", "name": "gone"}}}
    conversion = {"strategy": "Webhook", "webhook": webhook}
    cluster.create(crd("Cart", versions=versions("v1"), conversion=conversion))
    cluster.kubectl("wait crd/carts.shop.test --for=condition=Established")
    cluster.api.send("POST", "/apis/shop.test/v1/namespaces/default/carts", made("Cart", "old", "shop.test/v1"))
    assert Key("shop.test", "Cart", "default", "old") in cluster.read("default").objects
    cluster.create(crd("Cart", versions=versions("v2"), conversion=conversion))

    def create_new() -> bool:
        with suppress(ApiError):
            cluster.api.send("POST", "/apis/shop.test/v2/namespaces/default/carts", made("Cart", "new", "shop.test/v2"))
            return True
        return False

    until(create_new)
    listing, server = cluster.read("default"), loopback.control_plane
    assert list(listing.unreadable) == [("shop.test", "Cart")]
    read_unlisted(listing, cluster.api, server.member.client, Scope(("default",)))
    carts = {key.name: item["apiVersion"] for key, item in listing.objects.items() if key.kind == "Cart"}
    assert (carts, listing.unreadable) == ({"old": "shop.test/v1", "new": "shop.test/v2"}, {})


@pytest.mark.parametrize(
    ("scope", "message", "hint"),
    [
        (Scope(("defualt",)), "no namespace defualt", "did you mean default?"),
        (Scope(objects=("deploymnet/web",)), "no kind deploymnet", "did you mean deployment?"),
        (Scope(objects=("svc/kubernets",)), "no such object", "did you mean kubernetes?"),
        (Scope(objects=("lease/a",)), "neither restored nor compared", "backup kubectl"),
        (Scope(objects=("sa/default",)), "matches 2 objects", "-n kube-system --object serviceaccounts/default"),
    ],
)
def test_a_wrong_name_gets_a_suggestion(cluster: Cluster, scope: Scope, message: str, hint: str) -> None:
    until(lambda: cluster.has("-n kube-system serviceaccount/default"))
    with pytest.raises(InvalidInput, match=message) as refused:
        cluster.plan(cluster.read("default", "kube-system"), scope)
    assert hint in str(refused.value.hint)
