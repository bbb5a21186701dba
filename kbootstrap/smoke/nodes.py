"""Test nodes: a new pod starts on each, has logs, and reaches DNS, the API, a new Service and another pod."""

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from itertools import count

from kbootstrap.components.binaries import CRICTL
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.kubernetes.node_reports import NodeReport, NodeReports, Reports
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.restarts import LastError
from kbootstrap.kube.requests import TEXT
from kbootstrap.model.sections.runtimes import RUNC_SHIM
from kbootstrap.shell import sh
from kbootstrap.smoke.api import NAMESPACE, NO_RESPONSE, TEST_ID, Tester, TestObjects, get, path_of, untested
from kbootstrap.smoke.controllers import ENDPOINT_SLICE
from kbootstrap.smoke.in_pod import PORT
from kbootstrap.smoke.pods import CONTAINER, POD, RunningPod, pause_image, pause_spec, start_pods
from kbootstrap.smoke.probes import NOT_ENTERED, Probe, probe_from
from kbootstrap.smoke.results import Item, Patience, Result, Verdict
from kbootstrap.transport.parallel import on_all
from kbootstrap.transport.timeouts import scaled
from kbootstrap.waiting import poll

NETWORK_ITEMS = (Item.DNS, Item.API, Item.SERVICE, Item.PEER)
NODE_ITEMS = (Item.POD, Item.LOGS, *NETWORK_ITEMS)

FULL_SIZE = 32768
"""Bytes that fill several packets, also with jumbo frames."""
MAX_PROBE_SECONDS = 3
"""The first attempts have shorter timeouts: packets to a Service are dropped until its rules are installed."""
LOGS_AT_ONCE = 3

_API_SERVICE = "/api/v1/namespaces/default/services/kubernetes"
_POLICIES = (
    path_of("networking.k8s.io/v1", "NetworkPolicy"),
    f"/apis/cilium.io/v2/namespaces/{NAMESPACE}/ciliumnetworkpolicies",
    "/apis/cilium.io/v2/ciliumclusterwidenetworkpolicies",
    "/apis/crd.projectcalico.org/v1/globalnetworkpolicies",
)
_CRI_RESPONDS = Succeeds(sh(t"{CRICTL.path()} --timeout={scaled(5)}s info"))


def check_runtime(tester: Tester, node: str, patience: Patience) -> list[Result]:
    """Test that containerd serves the CRI. It keeps running if that plugin rejects its configuration."""
    host, log = tester.connections[node], LastError("containerd.service")

    def attempt() -> list[Result]:
        responds = read_facts(host, (_CRI_RESPONDS,))[_CRI_RESPONDS]
        return [Result.of(Item.RUNTIME, node, "" if responds else read_facts(host, (log,))[log] or "crictl info fails")]

    return patience.settle(attempt)


@dataclass(slots=True)
class NodeTest:
    """The pods of a test on `nodes`, and of the peers that they reach."""

    objects: TestObjects
    nodes: Sequence[str]
    started: list[Result] = field(default_factory=list)
    """Whether each node's pod has started, and why the other items are not tested."""
    pods: list[RunningPod] = field(default_factory=list)
    """The pods that run, those of `nodes` first."""
    service: Sequence[str] = ()
    api: Sequence[str] = ()
    """The cluster IPs of the Service `kubernetes`."""
    _has_logs: set[str] = field(default_factory=set)

    @property
    def _clients(self) -> dict[str, RunningPod]:
        tested = {result.host for result in self.started if result.item is Item.POD and result.works}
        return {pod.node: pod for pod in reversed(self.pods) if pod.node in tested}

    def results(self, patience: Patience, harmless: Collection[str] = ()) -> list[Result]:
        """Make the requests from the pods, and return the results of all items.

        The pods may fail to connect if a network policy selects them, other than the `harmless` ones.
        """
        attempts, self._has_logs = count(1), set()
        results = patience.settle(lambda: self._attempt(next(attempts))) if self._clients else []
        return [*self.started, *self._with_excuses(results, harmless)]

    def _attempt(self, number: int) -> list[Result]:
        tester, clients = self.objects.tester, self._clients

        def probe(_name: str, pod: RunningPod) -> list[Result]:
            probes = [*self._probes(pod, number)] if pod in clients.values() else []
            seconds = min(number, MAX_PROBE_SECONDS)
            errors = probe_from(tester, pod, [probe for _, probe in probes], seconds, self.objects.id)
            if errors is None:
                return [Result(item, pod.node, Verdict.EXCUSED, NOT_ENTERED) for item, _ in probes]
            by_item = {item: "" for item, _ in probes}
            for (item, (_, target, *_)), error in zip(probes, errors, strict=True):
                by_item[item] = by_item[item] or (error and f"{self._describe(str(target))}: {error}")
            return [Result.of(item, pod.node, error) for item, error in by_item.items()]

        by_pod = on_all({pod.name: pod for pod in self.pods if number == 1 or pod in clients.values()}, probe)
        return [*self._logs(), *(result for results in by_pod.values() for result in results)]

    def _probes(self, pod: RunningPod, attempt: int) -> Iterator[tuple[Item, Probe]]:
        """Yield a pod's probes. Each attempt has another peer, so that a broken node fails only its own test."""
        yield Item.DNS, ("resolve", "kubernetes.default")
        yield from ((Item.API, ("handshake", address, 443)) for address in self.api)
        place = self.pods.index(pod)
        if peers := self.pods[place + 1 :] + self.pods[:place]:
            yield from ((Item.SERVICE, ("echo", address, self.objects.id, 0)) for address in self.service)
            addresses = peers[(attempt - 1) % len(peers)].addresses
            yield from ((Item.PEER, ("echo", address, self.objects.id, FULL_SIZE)) for address in addresses)

    def _describe(self, target: str) -> str:
        return next((f"{target} on {pod.node}" for pod in self.pods if target in pod.addresses), target)

    def _logs(self) -> list[Result]:
        """Read the logs that have not been read yet, a few in each batch: a kubelet may make its request time out."""
        pods = [pod for node, pod in self._clients.items() if node not in self._has_logs]

        def read(_name: str, some: Sequence[RunningPod]) -> list[Result]:
            requests = (
                replace(get(f"{path_of(*POD)}/{pod.name}/log?container={CONTAINER}"), accept=TEXT, ends_batch=False)
                for pod in some
            )
            responses = self.objects.tester.send(get("/version"), *requests)[1:]
            errors = (
                one.error or ("" if one.text else "the log is empty" if one.ok else "timed out") for one in responses
            )
            return [Result.of(Item.LOGS, pod.node, error) for pod, error in zip(some, errors, strict=True)]

        batches = {str(start): pods[start : start + LOGS_AT_ONCE] for start in range(0, len(pods), LOGS_AT_ONCE)}
        results = [result for of_batch in on_all(batches, read).values() for result in of_batch]
        self._has_logs |= {result.host for result in results if result.works}
        return results

    def _with_excuses(self, results: Sequence[Result], harmless: Collection[str]) -> Iterator[Result]:
        if not any(result.fails and result.item in NETWORK_ITEMS for result in results):
            yield from results
            return
        tester = self.objects.tester
        policy = next((f"the {name} may deny it" for name in _selecting_policies(tester) if name not in harmless), "")
        [slices] = self.objects.listed(ENDPOINT_SLICE)
        has_endpoints = any(one["conditions"].get("ready") for item in slices or () for one in item["endpoints"] or ())
        for result in results:
            excuse = policy or _sandboxed_runtime(tester, result.host)
            if result.item is Item.SERVICE and not has_endpoints:
                excuse = "the Service has no endpoints"
            is_excused = excuse and result.fails and result.item in NETWORK_ITEMS
            yield replace(result, verdict=Verdict.EXCUSED, evidence=excuse) if is_excused else result


@contextmanager
def pods_on(
    tester: Tester, nodes: Sequence[str], patience: Patience, resized: Collection[str] = (), avoid: Collection[str] = ()
) -> Iterator[NodeTest]:
    """Start a pod on each node, and yield their test. A single node gets a peer, on a node outside `avoid`.

    `start_pods` describes `resized`.
    """
    listed = _ready_nodes(tester, nodes, patience)
    if listed is None:
        yield NodeTest(
            TestObjects(tester, ""), nodes, [Result(Item.POD, n, Verdict.UNKNOWN, NO_RESPONSE) for n in nodes]
        )
        return
    with tester.objects() as objects:
        test, reports = NodeTest(objects, nodes), listed.nodes
        ready = [name for name in nodes if name in reports and reports[name].is_ready]
        test.started += (Result.of(Item.POD, name, "the node is not Ready") for name in nodes if name not in ready)
        peers = [_peer_of(tester, ready[0], reports, avoid)] if len(ready) == 1 else []
        images = on_all({name: reports[name] for name in {*ready, *peers}}, lambda _, node: pause_image(tester, node))
        lacking = "the node lists no sandbox image"
        test.started += (Result(Item.POD, name, Verdict.EXCUSED, lacking) for name in ready if not images[name])
        if tested := [name for name in ready if images[name]]:
            specs = [pause_spec(images[name], nodeName=name) for name in (*tested, *peers) if images[name]]
            _start(test, tested, specs, patience, resized)
        yield test


def check_nodes(
    tester: Tester, nodes: Sequence[str], patience: Patience, harmless: Collection[str] = ()
) -> list[Result]:
    """Test nodes with new pods. `NodeTest.results` describes `harmless`."""
    with pods_on(tester, nodes, patience) as test:
        return test.results(patience, harmless)


def _ready_nodes(tester: Tester, names: Collection[str], patience: Patience) -> Reports | None:
    """List all nodes. If pods are expected to start, wait for these: a restart of containerd may make one NotReady."""

    def are_ready(listed: Reports | None) -> bool:
        return listed is not None and all(listed.nodes[name].is_ready for name in names if name in listed.nodes)

    seconds = patience.seconds(Item.POD) if Item.POD in patience.expected else 0
    return poll(lambda: tester.read(NodeReports()), seconds, 1, until=are_ready)


def _start(
    test: NodeTest,
    tested: Sequence[str],
    specs: Sequence[Mapping[str, object]],
    patience: Patience,
    resized: Collection[str],
) -> None:
    objects = test.objects
    spec = {"selector": {TEST_ID: objects.id}, "ports": [{"port": PORT}], "ipFamilyPolicy": "PreferDualStack"}
    [service] = objects.create(objects.manifest("v1", "Service", "echo", spec=spec))
    [api] = objects.tester.send(get(_API_SERVICE))
    test.service, test.api = (one.body["spec"]["clusterIPs"] if one.ok else () for one in (service, api))
    pods = start_pods(objects, specs, patience, resized=resized)
    test.pods += (pod for pod in pods if isinstance(pod, RunningPod))
    for node, pod in zip(tested, pods, strict=False):
        test.started.append(pod if isinstance(pod, Result) else Result.of(Item.POD, node, ""))
        if isinstance(pod, RunningPod) and len(test.pods) == 1:
            reason = "no second pod runs" + "".join(f": {one.evidence}" for one in pods if isinstance(one, Result))
            test.started += (Result(item, node, Verdict.EXCUSED, reason) for item in (Item.SERVICE, Item.PEER))
        elif isinstance(pod, RunningPod) and not service.ok:
            test.started.append(untested(Item.SERVICE, node, service))


def _peer_of(tester: Tester, node: str, reports: Mapping[str, NodeReport], avoid: Collection[str]) -> str:
    """Return the node of the pod that `node` reaches; itself if no other is healthy. A control plane is rarely full."""
    others = (host for host in tester.cluster.nodes if host.name != node and host.name not in avoid)
    names = (host.name for host in sorted(others, key=lambda host: not host.is_control_plane))
    return next(
        (name for name in names if name in tester.connections and name in reports and reports[name].is_healthy), node
    )


def harmless_policies(tester: Tester, working: Collection[Item]) -> tuple[str, ...]:
    """Return the network policies that select the test's pods, if those have made all their connections."""
    return tuple(_selecting_policies(tester)) if {*NETWORK_ITEMS} <= {*working} else ()


def _selecting_policies(tester: Tester) -> Iterator[str]:
    """Yield the kind and name of each network policy that may select the test's pods."""
    for response in tester.send(*map(get, _POLICIES)):
        for policy in response.items:
            spec = policy.get("spec", {})
            if not (spec.get("podSelector") or spec.get("endpointSelector") or {}).get("matchLabels"):
                yield f"{response.body['kind'].removesuffix('List')} {policy['metadata']['name']}"


def _sandboxed_runtime(tester: Tester, node: str) -> str:
    """Return why a node's pods do not use the kernel's network stack; empty if they do."""
    settings = tester.cluster.settings_for(tester.cluster.host(node)).containerd
    runtime = settings.runtimes.get(settings.default_runtime)
    return f"the runtime {settings.default_runtime} isolates its pods" if runtime and runtime.type != RUNC_SHIM else ""
