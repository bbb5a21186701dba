"""Test a configuration of CoreDNS in a pod that no Service selects."""

import json
from collections.abc import Iterator, Sequence

from kbootstrap.facts.kubernetes.node_reports import NodeReports
from kbootstrap.facts.network.dns import EXTERNAL_NAME, api_service_name
from kbootstrap.smoke.api import Object, Tester, untested
from kbootstrap.smoke.in_pod import NO_ADDRESS, NXDOMAIN
from kbootstrap.smoke.pods import RunningPod, last_log_line, start_pods
from kbootstrap.smoke.probes import NOT_ENTERED, probe_from
from kbootstrap.smoke.results import Item, Patience, Result, Verdict
from kbootstrap.steps.effects import DnsSetup

QUERY_SECONDS = 2

_OF_SERVING_PODS = ("priorityClassName", "priority", "topologySpreadConstraints", "nodeSelector", "tolerations")


def check_coredns(tester: Tester, setup: DnsSetup, patience: Patience) -> list[Result]:
    """Test that CoreDNS starts with a Corefile and a pod specification, and resolves internal and external names."""
    listed = tester.read(NodeReports())
    healthy = (name for name, node in listed.nodes.items() if node.is_healthy) if listed else ()
    if (node := next((name for name in healthy if name in tester.connections), None)) is None:
        return [Result(Item.COREDNS, "", Verdict.EXCUSED, "no node is known to be healthy")]
    with tester.objects() as objects:
        [config] = objects.create(objects.manifest("v1", "ConfigMap", "coredns", data={"Corefile": setup.corefile}))
        if not config.ok:
            return [untested(Item.COREDNS, "", config)]
        spec = _trial_spec(json.loads(setup.pod_spec), node, config.body["metadata"]["name"])
        [pod] = start_pods(objects, [spec], patience, Item.COREDNS)
        if isinstance(pod, Result):
            return [Result(Item.COREDNS, "", pod.verdict, pod.evidence)]
        port = spec["containers"][0]["ports"][0]["containerPort"]
        return patience.settle(lambda: [*_query(tester, pod, port, setup.domain, patience)])


def _trial_spec(spec: Object, node: str, config: str) -> Object:
    """Return the specification of CoreDNS's pods for one on `node` that preempts nothing and has its own ConfigMap."""
    volumes = [
        {**volume, "configMap": {"name": config}} if "configMap" in volume else volume for volume in spec["volumes"]
    ]
    kept = {key: value for key, value in spec.items() if key not in _OF_SERVING_PODS}
    return {**kept, "nodeName": node, "volumes": volumes, "tolerations": [{"operator": "Exists"}]}


def _query(tester: Tester, pod: RunningPod, port: int, domain: str, patience: Patience) -> Iterator[Result]:
    names: Sequence[str] = (api_service_name(domain), EXTERNAL_NAME)
    errors = probe_from(tester, pod, [("query", pod.addresses[0], port, name) for name in names], QUERY_SECONDS)
    if errors is None:
        has_worked = Item.COREDNS in patience.expected  # then its container has exited
        evidence = f"it exits: {last_log_line(tester, pod.name)}" if has_worked else NOT_ENTERED
        yield Result(Item.COREDNS, "", Verdict.FAILS if has_worked else Verdict.UNKNOWN, evidence)
        return
    internal, external = (error and f"{name}: {error}" for name, error in zip(names, errors, strict=True))
    yield Result.of(Item.COREDNS, "", internal)
    yield Result.of(Item.UPSTREAM, "", "" if errors[1] in (NXDOMAIN, NO_ADDRESS) else external)
    yield Result.of(Item.EXTERNAL_NAME, "", external)
