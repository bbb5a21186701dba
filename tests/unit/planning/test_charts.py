"""Planning chart releases, with a fake Helm."""

import io
import tarfile
from pathlib import Path

import pytest

from kbootstrap.artifacts.store.cache import Cache
from kbootstrap.components.cluster.charts import Release, Uninstall
from kbootstrap.errors import InvalidInput
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.releases import ReleaseKey, Revision
from kbootstrap.model.sections.charts import Chart
from kbootstrap.model.sections.registries import Registry
from kbootstrap.planning.charts import ChartPlanner, needs_helm, parse_objects
from kbootstrap.planning.helm import Helm
from kbootstrap.steps.step import Step
from tests.support.golden import contexts

ABOUT = "apiVersion: v2\nname: shop\nversion: 1.2.3\n"
MADE = "---\n# Source: shop/a.yaml\napiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: a\n"
HELM = f"""\
#!/bin/sh
printf '%s\\n' "$*" >>"$0.log"
case "$*" in
  template*) printf '%s' '{MADE}' ;;
  *broken*) echo 'Error: no such chart' >&2; exit 1 ;;
  'repo list'*) echo '[{{"name": "mine", "url": "https://charts.example/stable/"}}]' ;;
  pull*) for option; do case $option in --destination=*) cp "$0.tgz" "${{option#*=}}/" ;; esac; done ;;
esac
"""


@pytest.fixture
def helm(tmp_path: Path) -> Helm:
    program = tmp_path / "helm"
    program.write_text(HELM)
    program.chmod(0o755)
    with tarfile.open(tmp_path / "helm.tgz", "w:gz") as archive:
        member = tarfile.TarInfo("shop/Chart.yaml")
        member.size = len(ABOUT)
        archive.addfile(member, io.BytesIO(ABOUT.encode()))
    return Helm(program)


def helm_calls(helm: Helm) -> list[str]:
    log = Path(f"{helm.binary}.log")
    return log.read_text().splitlines() if log.exists() else []


def planned(
    helm: Helm,
    charts: dict[str, dict[str, object]],
    *known: Revision,
    source: str = "auto",
    is_new_version: bool = False,
) -> list[Step]:
    settings = {"charts": charts, "artifacts": {"source": source}}
    cluster = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, settings)
    cache = Cache(helm.binary.parent / "cache")
    return [*ChartPlanner(cluster, known, None, helm, is_new_version=is_new_version, cache=cache).steps()]


def archive(helm: Helm, **more: object) -> dict[str, object]:
    return {"chart": f"{helm.binary}.tgz", "namespace": "shop", **more}


def test_a_new_release(helm: Helm) -> None:
    [step] = planned(helm, {"web": archive(helm, values={"replicas": 2})})
    assert isinstance(step, Release)
    change = step.diff(Facts(), frozenset())
    assert change is not None
    assert (change.title, change.diff) == ("install shop/web from shop 1.2.3", "create ConfigMap a")
    [call] = helm_calls(helm)
    assert "--namespace=shop" in call
    assert "--kube-version=1.36.4 --include-crds" in call


def test_a_second_run_is_empty_and_makes_no_queries(helm: Helm) -> None:
    [step] = planned(helm, {"web": archive(helm)})
    assert isinstance(step, Release)
    there = Revision(step.packed.key, 1, "deployed", "web", step.packed.label(1))
    before = helm_calls(helm)
    assert planned(helm, {"web": archive(helm)}, there) == []
    assert helm_calls(helm) == before
    assert planned(helm, {"web": archive(helm)}, there, is_new_version=True) == []
    assert helm_calls(helm)[-1].endswith("--kube-version=1.36.4"), "Helm refuses a chart that does not fit"


def test_only_own_releases_are_touched(helm: Helm) -> None:
    own = Revision(ReleaseKey("shop", "old"), 1, "deployed", "old", "x.1")
    other = Revision(ReleaseKey("shop", "other"), 1, "deployed")
    [step] = planned(helm, {}, own, other)
    assert isinstance(step, Uninstall)
    assert step.key == own.key
    with pytest.raises(InvalidInput) as caught:
        planned(helm, {"other": archive(helm)}, other)
    [problem] = caught.value.problems
    assert problem.message == "charts.other: the Helm release shop/other was not installed by kbootstrap"
    assert "label secret -l owner=helm,name=other kbootstrap.io/chart=other" in (problem.hint or "")


def test_a_version_is_fetched_once(helm: Helm) -> None:
    chart = {"repository": "https://charts.example/stable", "chart": "shop", "version": "1.2.3"}
    assert planned(helm, {"web": chart})
    assert [line.partition(" --destination")[0] for line in helm_calls(helm)[:3]] == [
        "repo list --output=json",
        "repo update mine",
        "pull mine/shop --version=1.2.3",
    ]
    assert planned(helm, {"web": chart}, source="cache")
    assert sum(line.startswith("pull") for line in helm_calls(helm)) == 1


def test_registry_tls_options_come_from_the_inventory(helm: Helm, tmp_path: Path) -> None:
    chart = Chart(chart="oci://charts.example/shop", version="1.2.3")
    directory = tmp_path / "fetched"
    directory.mkdir()
    for registry in (Registry(ca_file=Path("/ca.pem")), Registry(insecure=True), None):
        helm.pull(chart, directory, registry)
    call = [line.partition(f" --destination={directory}")[2] for line in helm_calls(helm)]
    assert call == [" --ca-file=/ca.pem", " --insecure-skip-tls-verify", ""]


def test_all_problems_are_reported_at_once(helm: Helm) -> None:
    charts = {
        "a": {"chart": "oci://charts.example/broken", "version": "1.0.0"},
        "b": {"repository": "https://charts.example/broken", "chart": "b", "version": "1.0.0"},
    }
    with pytest.raises(InvalidInput) as caught:
        planned(helm, charts)
    assert [problem.message for problem in caught.value.problems] == [
        "charts.a: `helm pull` failed: no such chart",
        "charts.b: `helm pull` failed: no such chart",
    ]
    with pytest.raises(InvalidInput) as caught:
        planned(helm, charts, source="cache")
    assert "charts.a: the chart broken 1.0.0 is not in the cache" in [one.message for one in caught.value.problems]


def test_charts_of_add_ons_are_installed_like_others(helm: Helm) -> None:
    cluster = contexts.TOPOLOGIES["vip"]
    there = Chart(chart=f"{helm.binary}.tgz", namespace="certificates")
    [step] = ChartPlanner(cluster, (), None, helm, addon_charts={"ca": there}).steps()
    assert isinstance(step, Release)
    assert step.packed.key == ReleaseKey("certificates", "ca")
    broken = Chart(chart="oci://charts.example/broken", version="1.0.0")
    cache = Cache(helm.binary.parent / "cache")
    with pytest.raises(InvalidInput) as caught:
        ChartPlanner(cluster, (), None, helm, cache=cache, addon_charts={"ca": broken}).steps()
    assert caught.value.problems[0].message == "addons.ca: `helm pull` failed: no such chart"


def test_an_add_on_may_need_helm() -> None:
    assert needs_helm(contexts.TOPOLOGIES["addons"], {})
    assert not needs_helm(contexts.TOPOLOGIES["vip"], {})


def test_a_lone_equals_sign_is_text() -> None:
    [item] = parse_objects(f"{MADE}data: {{operator: =}}\n", "shop").values()
    assert item["data"] == {"operator": "="}


def test_a_chart_whose_output_cannot_be_read_is_refused(helm: Helm) -> None:
    helm.binary.write_text(HELM.replace(MADE, "a: ["))
    with pytest.raises(InvalidInput) as caught:
        planned(helm, {"web": archive(helm)})
    assert caught.value.problems[0].file == "the output of `helm template` for shop/web"


def test_a_release_whose_objects_are_unknown_counts_as_a_loss(helm: Helm) -> None:
    [step] = planned(helm, {}, Revision(ReleaseKey("shop", "old"), 1, "deployed", "old", "x.1"))
    change = step.diff(Facts(), frozenset())
    assert change is not None
    assert change.losses
