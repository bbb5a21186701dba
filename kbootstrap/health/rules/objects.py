"""Diagnose what runs in the cluster: add-ons, charts and APIServices."""

import re
from collections.abc import Iterator

from kbootstrap.errors import Advice, Problem
from kbootstrap.facts.kubernetes.ingresses import NGINX_PREFIX, RESTRICTING_ANNOTATION
from kbootstrap.facts.kubernetes.releases import DEPLOYED
from kbootstrap.grouping import named
from kbootstrap.health.advice import REVERT_OBJECTS
from kbootstrap.health.status.status import Status
from kbootstrap.health.status.units import UNKNOWN
from kbootstrap.model.sections.addons import PART_OF, enabled_addons, is_service
from kbootstrap.model.sections.settings import Settings


def unavailable_api_services(status: Status, _: Settings) -> Iterator[Problem]:
    for service in status.api.unavailable_services if status.api else ():
        yield Problem.of(
            f"APIService {service.name}",
            "api-service-unavailable",
            f"is not available, and no namespace can be deleted: {service.message}",
            f"check the pods of the Service {service.service}; if nothing serves it any more:"
            f" kubectl delete apiservice {service.name}",
        )


def second_kube_proxy(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report kubeadm's kube-proxy beside kbootstrap's. It returns with a backup from before the adoption."""
    if not status.layout.tool and settings.has_kube_proxy and status.api and status.api.has_kube_proxy_pods:
        what = "kubeadm's kube-proxy runs beside kbootstrap's, and is never upgraded"
        yield Problem.of("DaemonSet kube-proxy", "kube-proxy-duplicate", what, Advice("{} deletes it", "up"))


def unready_addons(status: Status, _: Settings) -> Iterator[Problem]:
    for name, pods in status.objects.addons.items() if status.api else ():
        if is_service(name):
            continue  # reported with the stopped services
        if pods is None:
            yield Problem.of(name, "addon-missing", "the add-on is not in the cluster", Advice("{} installs it", "up"))
        elif not pods.wanted:
            yield Problem.of(name, "addon-not-ready", "the add-on is scaled to 0", Advice("{} scales it up", "up"))
        elif pods.ready < pods.wanted:
            what = f"{pods.ready} of {pods.wanted} pods are ready"
            yield Problem.of(
                name,
                "addon-not-ready",
                what,
                REVERT_OBJECTS + f"kubectl describe pods --all-namespaces --selector={PART_OF}={name}",
            )


def failed_charts(status: Status, _: Settings) -> Iterator[Problem]:
    for name, state in status.objects.charts.items() if status.api else ():
        if not state:
            yield Problem.of(name, "chart-missing", "the chart is not installed", Advice("{} installs it", "up"))
        elif state == UNKNOWN:
            hint = "kubectl get secrets --all-namespaces --selector=owner=helm"
            yield Problem.of(name, "chart-unknown", "the API did not list Helm's releases", hint, warning=True)
        elif state != DEPLOYED:
            yield Problem.of(
                name,
                "chart-failed",
                f"its last upgrade is {state}",
                Advice("{} retries it and reports any error", "up"),
            )


def ignored_annotations(status: Status, settings: Settings) -> Iterator[Problem]:
    """Warn of the Ingresses that an add-on serves without regard to their annotations for ingress-nginx."""
    controllers = [entry for entry in enabled_addons(settings.addons) if entry.addon.ingress]
    if controllers and status.api and status.objects.nginx_ingresses is None:
        what = "the API did not list them, so their annotations were not checked"
        yield Problem.of("Ingresses", "state-unknown", what, "kubectl get ingresses --all-namespaces", warning=True)
    for controller in controllers:
        namespaces = getattr(controller.settings, "namespaces", ())
        served = [
            ingress
            for ingress in status.objects.nginx_ingresses or ()
            if ingress.ingress_class == controller.name and ingress.namespace in (namespaces or [ingress.namespace])
        ]
        if served:
            # Those that restrict access come first, since the list is shortened.
            keys = sorted(
                {key for one in served for key in one.annotations}, key=lambda key: (not _restricts(key), key)
            )
            served.sort(key=lambda ingress: not any(map(_restricts, ingress.annotations)))
            names = named(f"{ingress.namespace}/{ingress.name}" for ingress in served)
            what = f"serves the Ingresses {names}, and ignores their annotations {NGINX_PREFIX}*: {named(keys)}"
            advice = "move what they do into the applications and remove them, or use a controller that implements them"
            if _restricts(keys[0]):
                advice = f"they are open to anyone who reaches {controller.name}: {advice}"
            yield Problem.of(controller.name, "ingress-annotations-ignored", what, advice, warning=True)


def _restricts(annotation: str) -> bool:
    """Whether an annotation for ingress-nginx is about authentication, or an allowlist or denylist."""
    return bool(re.match(RESTRICTING_ANNOTATION, NGINX_PREFIX + annotation))
