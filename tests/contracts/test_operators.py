"""What operators and third-party charts need of a run, with a real apiserver: namespaces, webhooks and an order."""

from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from time import monotonic, sleep

import pytest
import yaml

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.cluster import inventory_objects as objects_module
from kbootstrap.components.cluster import webhooks
from kbootstrap.components.cluster.additions import charts, custom_objects, inventory_objects
from kbootstrap.components.cluster.chart_drift import ReleaseDrift
from kbootstrap.components.cluster.charts import Release, Uninstall
from kbootstrap.events import ignore
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.api import is_builtin
from kbootstrap.facts.kubernetes.discovery import Resources
from kbootstrap.facts.kubernetes.releases import RELEASES
from kbootstrap.model.objects.manifests import CLUSTER_SCOPED, Object
from kbootstrap.planning.charts import ChartPlanner
from kbootstrap.planning.helm import Helm
from kbootstrap.planning.manifests import load_user_objects
from kbootstrap.steps.step import Step
from tests.support.contracts.cached import program
from tests.support.contracts.loopback_cluster import Loopback, diff, made
from tests.support.golden import contexts

pytestmark = pytest.mark.long


def steps_of(api: Loopback, **sections: object) -> list[Step]:
    """The steps of the phase `addons` for these sections of an inventory, without the delivery of Helm."""
    cluster, cache = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, sections), Cache(api.directory / "artifacts")
    facts = read_facts(api, (RELEASES,))
    due: tuple[Step, ...] = ()
    if cluster.settings.charts or facts[RELEASES]:
        (api.directory / "helm").unlink(missing_ok=True)
        (api.directory / "helm").symlink_to(program("helm"))
        due = ChartPlanner(cluster, facts[RELEASES] or (), api, Helm(program("helm")), cache=cache).steps()
    ctx = contexts.ctx(cluster, cluster.control_planes[0].name)
    ctx = replace(
        ctx,
        facts=facts,
        artifacts={**ctx.artifacts, "helm": ctx.artifacts["kubectl"]},
        manifests=load_user_objects(cluster, cache, ignore),
        charts=due,
    )
    releases = [step for step in charts(ctx) if isinstance(step, Release | Uninstall | ReleaseDrift)]
    return [*inventory_objects(ctx), *releases, *custom_objects(ctx)]


def write(file: Path, *objects: Object) -> Path:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(yaml.safe_dump_all(objects))
    return file


def chart(directory: Path, namespace: str, *objects: Object) -> Mapping[str, object]:
    """The inventory's entry for a chart of these objects."""
    write(directory / "templates/all.yaml", *objects)
    write(directory / "Chart.yaml", {"apiVersion": "v2", "name": directory.name, "version": "1.0.0"})
    return {"chart": str(directory), "namespace": namespace, "wait": False}


def test_the_list_of_cluster_scoped_kinds_matches_the_api(api: Loopback) -> None:
    served = read_facts(api, (Resources(),))[Resources()] or {}
    kinds = {key for key, resource in served.items() if not resource.namespaced and is_builtin(f"{key[0]}/v1")}
    assert kinds - CLUSTER_SCOPED == {("", "ComponentStatus")}
    assert not any(served[key].namespaced for key in CLUSTER_SCOPED & served.keys())


def test_the_namespace_of_an_entry_is_created_and_never_deleted(api: Loopback, tmp_path: Path) -> None:
    file = write(
        tmp_path / "cd.yaml", made("ConfigMap", "cd"), made("ClusterRole", "cd", "rbac.authorization.k8s.io/v1")
    )
    entry = {"cd": {"path": file, "namespace": "cd"}}
    plan = api.up(steps_of(api, manifests=entry))
    assert diff(plan) == "create Namespace cd\ncreate ConfigMap cd/cd\ncreate ClusterRole cd"
    assert not api.plan(steps_of(api, manifests=entry)).changes
    api.up(steps_of(api, manifests={**entry, "own": write(tmp_path / "own.yaml", made("Namespace", "cd"))}))
    assert not api.up(steps_of(api, manifests=entry), confirmed=True).losses
    assert api.execute(api.blind_plan(steps_of(api, manifests=entry))).ok
    assert not api.up(steps_of(api), confirmed=True).losses
    assert (api.has("namespace cd"), api.has("-n cd configmap cd")) == (True, False)


def test_manifests_may_use_the_namespaces_of_charts(api: Loopback, tmp_path: Path) -> None:
    releases = {
        "plain": chart(tmp_path / "plain", "billing", made("ConfigMap", "web")),
        "own": chart(tmp_path / "own", "mesh", made("Namespace", "mesh"), made("Namespace", "mesh-jobs")),
    }
    secrets = (made("Secret", f"{namespace}/login") for namespace in ("billing", "mesh", "mesh-jobs"))
    sections = {"charts": releases, "manifests": {"logins": write(tmp_path / "logins.yaml", *secrets)}}
    api.up(steps_of(api, **sections))
    assert not api.plan(steps_of(api, **sections)).changes
    assert not api.up(steps_of(api, charts={"own": releases["own"]}), confirmed=True).losses
    assert (api.has("namespace billing"), api.has("-n billing secret login")) == (True, False)


def operator(name: str) -> tuple[Object, Object]:
    """A CRD of the kind Pool, and a webhook for it whose Service does not exist."""
    group = f"{name}.test"
    version = {"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": {"type": "object"}}}
    spec = {"group": group, "scope": "Namespaced", "names": {"plural": "pools", "kind": "Pool"}, "versions": [version]}
    webhook = {
        "name": f"pools.{group}",
        "clientConfig": {"service": {"namespace": "default", "name": name}},
        "rules": [{"apiGroups": [group], "apiVersions": ["v1"], "resources": ["pools"], "operations": ["CREATE"]}],
        "failurePolicy": "Fail",
        "sideEffects": "None",
        "admissionReviewVersions": ["v1"],
    }
    return (
        made("CustomResourceDefinition", f"pools.{group}", "apiextensions.k8s.io/v1", spec=spec),
        made("ValidatingWebhookConfiguration", name, "admissionregistration.k8s.io/v1", webhooks=[webhook]),
    )


@contextmanager
def starting(api: Loopback, name: str) -> Iterator[None]:
    """Acts as an operator that has started: once its webhook has failed often, it changes the configuration."""

    def start() -> None:
        deadline = monotonic() + 60
        while monotonic() < deadline:
            lines = api.kubectl("get --raw /metrics").splitlines()
            failures = (one for one in lines if "webhook_rejection_count" in one and f"pools.{name}.test" in one)
            if sum(int(line.split()[-1]) for line in failures) >= 2:
                break
            sleep(0.2)
        change = '[{"op": "replace", "path": "/webhooks/0/failurePolicy", "value": "Ignore"}]'
        api.kubectl(f"patch validatingwebhookconfiguration {name} --type=json --field-manager=operator -p '{change}'")

    with ThreadPoolExecutor() as pool:
        started = pool.submit(start)
        yield
        started.result()


def test_manifests_wait_for_a_webhook(api: Loopback, tmp_path: Path) -> None:
    filler = (made("ConfigMap", f"settings-{number}") for number in range(20))  # while the API learns of the webhook
    file = write(tmp_path / "all.yaml", *operator("one"), *filler, made("Pool", "first", "one.test/v1"))
    plan = api.plan(steps_of(api, manifests={"one": file}))
    with starting(api, "one"):
        result = api.execute(plan)
    assert result.ok, result.errors
    assert result.text.count("waiting for the webhook pools.one.test\n") == 1
    assert api.kubectl("get validatingwebhookconfiguration one --output=jsonpath={..failurePolicy}") == "Ignore"
    assert not api.plan(steps_of(api, manifests={"one": file})).changes


def test_a_chart_waits_for_a_webhook_before_helm_runs(api: Loopback, tmp_path: Path) -> None:
    plan = api.plan(
        steps_of(
            api,
            manifests={"two": write(tmp_path / "two.yaml", *operator("two"))},
            charts={"pool": chart(tmp_path / "pool", "pools", made("Pool", "first", "two.test/v1"))},
        )
    )
    with starting(api, "two"):
        result = api.execute(plan)
    assert result.ok, result.errors
    assert api.kubectl("-n pools get secrets --output=name") == "secret/sh.helm.release.v1.pool.v1"


def test_webhook_and_finalizer_timeouts_give_a_hint(
    api: Loopback, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(webhooks, "WEBHOOK_SECONDS", 0)
    monkeypatch.setattr(objects_module, "DELETION_SECONDS", 1)
    crd, webhook = operator("three")
    held = made("Pool", "held", "three.test/v1")
    held["metadata"]["finalizers"] = ["three.test/cleanup"]
    entries = {"a": write(tmp_path / "a.yaml", held), "b": write(tmp_path / "b.yaml", crd)}
    api.up(steps_of(api, manifests=entries))
    write(tmp_path / "b.yaml", crd, webhook)
    api.up(steps_of(api, manifests=entries))
    write(tmp_path / "a.yaml", held, made("Pool", "new", "three.test/v1"))
    failed = api.execute(api.plan(steps_of(api, manifests=entries)))
    assert (failed.ok, "the webhook pools.three.test did not respond in time" in failed.errors) == (False, True)

    failed = api.execute(api.plan(steps_of(api)), confirmed=True)
    assert (failed.ok, "Pool held is still terminating" in failed.errors) == (False, True)
    assert api.has("validatingwebhookconfiguration three"), "an operator outlives its custom resources"
