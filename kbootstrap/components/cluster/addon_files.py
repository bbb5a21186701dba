"""Rendering of an add-on's directory for a cluster: manifests, and the values of its Helm chart."""

from collections.abc import Mapping

import yaml

from kbootstrap.artifacts.releases import ReleaseSet
from kbootstrap.components.cluster.traefik_refusals import refusals
from kbootstrap.components.context import HostContext
from kbootstrap.components.node.cilium import NODE_LABEL
from kbootstrap.components.objects import deep_merge
from kbootstrap.components.store_auth import auth_macros
from kbootstrap.facts.kubernetes.ingresses import RESTRICTING_ANNOTATION
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.edge import forwarders
from kbootstrap.model.reference import thresholds
from kbootstrap.model.sections.addons import DIRECTORY, INGRESS_PORTS, EnabledAddon, enabled_addons, replicas
from kbootstrap.model.sections.charts import Chart
from kbootstrap.render.renderer import render_in, template_names
from kbootstrap.resources import directory

VALUES = "values.yaml.j2"
"""The template of the chart's values; all other templates are manifests."""

_WORKERS = {"matchExpressions": [{"key": "node-role.kubernetes.io/control-plane", "operator": "DoesNotExist"}]}
_PREFER_WORKERS = {
    "nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": _WORKERS}]}
}


def manifests(ctx: HostContext, addon: EnabledAddon) -> Mapping[str, str]:
    """The rendered manifests of an add-on, by template name."""
    names = (name for name in template_names(directory(DIRECTORY) / addon.addon.name) if name != VALUES)
    proxy = ctx.http_proxy.environment if ctx.http_proxy else {}
    more = {"files": ctx.files, "secrets": ctx.secrets, "proxy": proxy, "auth": auth_macros(ctx)}
    return {name: _render(name, ctx.cluster, addon, ctx.release, **more) for name in names}


def charts(cluster: Cluster, release: ReleaseSet, *, fast_failover: bool = False) -> Mapping[str, Chart]:
    """The charts of the cluster's add-ons, by release name."""
    by_name = {}
    for addon in enabled_addons(cluster.settings.addons):
        if (chart := addon.chart) is not None:
            values = yaml.load(
                _render(VALUES, cluster, addon, release, fast_failover=fast_failover), Loader=yaml.CSafeLoader
            )
            by_name[addon.name] = chart.model_copy(update={"values": deep_merge(values, chart.values)})
    return by_name


def _render(template: str, cluster: Cluster, addon: EnabledAddon, release: ReleaseSet, **more: object) -> str:
    return render_in(
        directory(DIRECTORY) / addon.addon.name,
        template,
        name=addon.name,
        namespace=addon.addon.namespace,
        settings=addon.settings,
        replicas=replicas(addon.settings, len(cluster.nodes)),
        images={image: release.image_reference(image) for image in addon.addon.images},
        cluster=cluster,
        thresholds=thresholds,
        ingress_namespaces=sorted(
            {each.addon.namespace for each in enabled_addons(cluster.settings.addons) if each.addon.ingress}
        ),
        ingress_ports=INGRESS_PORTS,
        forwarders=forwarders(cluster, addon.name),
        refusals=refusals(cluster, addon),
        restricting_annotation=RESTRICTING_ANNOTATION,
        cni_label=NODE_LABEL,
        prefer_workers=_PREFER_WORKERS,
        **more,
    )
