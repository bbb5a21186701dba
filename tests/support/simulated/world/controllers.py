"""What kubelets, flannel and the controllers make of the objects, at once and without grace periods."""

import shlex
from contextlib import suppress
from functools import lru_cache
from ipaddress import ip_network

import yaml

from kbootstrap.components.node import policy_gate
from kbootstrap.facts.kubernetes.policies import KUBE_ROUTER_ROLE
from tests.support.simulated.shell.filters import digest
from tests.support.simulated.shell.interpreter import Blocked, Shell
from tests.support.simulated.world import network, smoke, systemd
from tests.support.simulated.world.apiserver import compact, is_ready, timestamp
from tests.support.simulated.world.host import BOOT_ID
from tests.support.simulated.world.trust import kubeconfig

MANIFESTS = "/etc/kubernetes/manifests"
IMAGES = "/var/lib/containerd/images"
"""The binaries of static pods."""


def settle(world):
    for host, _ in world.processes("kubelet"):
        _run_static_pods(host)
    apis = {}
    for host, process in world.processes("kube-apiserver"):
        if process.unit and (api := network.ready_apiserver(host, process)):
            apis[api.etcd.database.cluster] = api
    for api in apis.values():
        _create_defaults(api)
        kubelets = {_report_node(api, *client): client[0] for client in _clients(api, "kubelet")}
        for host in kubelets.values():
            _run_pod(host, "DaemonSet", "kube-proxy" if api.find("daemonsets", "kube-system", "kube-proxy") else "")
        manager, scheduler = (_elect(api, name) for name in ("kube-controller-manager", "kube-scheduler"))
        if manager:
            _manage_nodes(api, manager, kubelets)
        for client in _clients(api, "flanneld", "kubeconfig-file"):
            _lease_subnet(api, *client)
        for client in _clients(api, "kube-router"):
            _sync_policies(api, *client)
        smoke.settle(api, kubelets, manager, scheduler)
        for deployment in api.list("deployments") if smoke.runs_controllers(manager) else ():
            _deploy(api, deployment, kubelets, can_schedule=bool(scheduler))
        for labels in ("k8s-app=kube-dns", "kbootstrap.io/objects-of=logs") if manager else ():
            for daemon_set in api.list("daemonsets", labels=labels):
                _count_daemons(api, daemon_set["metadata"], len(kubelets))
            for stateful_set in api.list("statefulsets", labels=labels):
                _count_replicas(api, stateful_set["metadata"], stateful_set["spec"]["replicas"])
        for budget in api.list("poddisruptionbudgets") if manager else ():
            _count_disruptions(api, budget["metadata"], budget["spec"])


@lru_cache
def _command(manifest):
    return shlex.join(yaml.safe_load(manifest)["spec"]["containers"][0]["command"])


def _run_static_pods(host):
    running = (one.unit for one in host.processes.values() if one.unit.endswith(".yaml"))
    for name in sorted({*(one for one in host.disk.names(MANIFESTS) if one.endswith(".yaml")), *running}):
        manifest = host.disk.text(f"{MANIFESTS}/{name}")
        _run_pod(host, name, manifest and _command(manifest))


def _run_pod(host, name, command):
    """Start a pod's process, or end it if the command is empty."""
    is_running = any(process.unit == name for process in host.processes.values())
    if is_running and not command:
        host.end(name)
    elif command and not is_running:
        with suppress(Blocked):
            Shell(host).script(f"UNIT={name} {IMAGES}/{command}")


def _clients(api, name, flag="kubeconfig"):
    """The hosts and processes of a daemon that reach this cluster's API with the credentials that they started with."""
    found = []
    for host, process in api.host.world.processes(name):
        with suppress(OSError):
            if network.connect(host, kubeconfig(process.loaded[flag])).etcd.database is api.etcd.database:
                found.append((host, process))
    return found


def _create_defaults(api):
    if not api.find("namespaces", "", "default"):
        for name in ("default", "kube-system", "kube-public", "kube-node-lease"):
            api.patch("namespaces", "", name, {})
        api.patch("configmaps", "kube-system", "extension-apiserver-authentication", {"data": {}})
        cidrs = api.process.flags["service-cluster-ip-range"].split(",")
        api.patch("services", "default", "kubernetes", {"spec": {}})
        api.patch("servicecidrs", "", "kubernetes", {"spec": {"cidrs": cidrs}})


def _conditions(status):
    return {"conditions": [{"type": "Ready", "status": str(status)}]}


def _report_node(api, host, kubelet):
    """A kubelet registers its node only once after it has started."""
    name, runtime = kubelet.flags.get("hostname-override", host.name), host.running("containerd")
    is_refused = api.find("validatingadmissionpolicybindings", "", f"kbootstrap-removed-{name}")
    if api.find("nodes", "", name) or not (kubelet.is_registered or is_refused):
        host.processes[kubelet.pid] = kubelet._replace(is_registered=True)
        info = {"kubeletVersion": f"v{kubelet.version}", "bootID": host.disk.text(BOOT_ID).strip()}
        info |= {"containerRuntimeVersion": f"containerd://{runtime and runtime.version}", "operatingSystem": "linux"}
        status = {"nodeInfo": info, "addresses": [{"type": "InternalIP", "address": host.address}]}
        status |= _conditions(bool(runtime and host.disk.glob("/etc/cni/net.d/*.conflist")))
        status["conditions"][0]["lastHeartbeatTime"] = timestamp(kubelet.started)
        status["conditions"] += [{"type": "DiskPressure", "status": "True"}] * smoke.has_pressure(host)
        status["allocatable"] = {"pods": str(smoke.max_pods(host))}
        api.patch("nodes", "", name, {"spec": {}, "status": status})
    return name


def _elect(api, name):
    candidates = {f"{host.name}_0": process for host, process in _clients(api, name)}
    lease = api.find("leases", "kube-system", name)
    holder = lease["spec"]["holderIdentity"] if lease else ""
    if holder not in candidates and (holder or candidates):
        holder = next(iter(candidates), "")
        api.patch("leases", "kube-system", name, {"spec": {"holderIdentity": holder}})
    return candidates.get(holder)


def _manage_nodes(api, manager, kubelets):
    nodes = {node["metadata"]["name"]: node for node in api.list("nodes")}
    taken = {node["spec"].get("podCIDR") for node in nodes.values()}
    for name, node in nodes.items():
        if "podCIDR" not in node["spec"] and "allocate-node-cidrs" in manager.flags:
            subnets = map(str, ip_network(manager.flags["cluster-cidr"]).subnets(new_prefix=24))
            cidr = next(subnet for subnet in subnets if subnet not in taken)
            api.patch("nodes", "", name, {"spec": {"podCIDR": cidr, "podCIDRs": [cidr]}})
        if name not in kubelets:
            api.patch("nodes", "", name, {"status": _conditions("Unknown")})
        if any(taint["effect"] == "NoExecute" for taint in node["spec"].get("taints", ())):
            _evict_pods(api, name, has_kubelet=name in kubelets)


def _evict_pods(api, node, has_kubelet):
    """Without a kubelet, pods stay terminating: the garbage collector is not simulated."""
    for pod in api.list("pods", fields=f"spec.nodeName={node}"):
        if pod["spec"].get("tolerations"):
            continue
        if has_kubelet:
            api.delete(pod)
        else:
            terminating = {"deletionTimestamp": timestamp(0), "deletionGracePeriodSeconds": 30}
            api.patch("pods", pod["metadata"]["namespace"], pod["metadata"]["name"], {"metadata": terminating})


def _lease_subnet(api, host, flanneld):
    name = flanneld.environment.get("NODE_NAME", host.name)
    node = api.find("nodes", "", name)
    if flanneld.is_registered or not (cidr := node and node["spec"].get("podCIDR")):
        return
    host.processes[flanneld.pid], host.world.is_settled = flanneld._replace(is_registered=True), False
    api.patch("nodes", "", name, {"metadata": {"annotations": {"flannel.alpha.coreos.com/backend-data": "{}"}}})
    settings = f"FLANNEL_NETWORK={cidr}\nFLANNEL_SUBNET={cidr.replace('.0/', '.1/')}\nFLANNEL_MTU=1450\n"
    host.disk.put("/run/flannel/subnet.env", settings)
    systemd.run_commands(host, flanneld.unit, "ExecStartPost")


def _sync_policies(api, host, _process):
    """Only its permissions matter: packets are not simulated."""
    if api.find("clusterrolebindings", "", KUBE_ROUTER_ROLE) and not host.disk.find(str(policy_gate.SYNCED)):
        host.disk.put(str(policy_gate.SYNCED), "")


def _count_daemons(api, metadata, nodes):
    """Report a DaemonSet as ready on all running nodes. Its pods are not simulated."""
    status = dict.fromkeys(
        ("desiredNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"), nodes
    )
    status |= {"currentNumberScheduled": nodes, "observedGeneration": 1, **_conditions(True)}
    api.patch("daemonsets", metadata["namespace"], metadata["name"], {"status": status})


def _count_replicas(api, metadata, replicas):
    """Report a StatefulSet as ready, with the default that the API would add. Its pods are not simulated."""
    status = dict.fromkeys(("replicas", "updatedReplicas", "readyReplicas", "availableReplicas"), replicas)
    patch = {"spec": {"updateStrategy": {}}, "status": status | {"observedGeneration": 1}}
    api.patch("statefulsets", metadata["namespace"], metadata["name"], patch)


def _count_disruptions(api, metadata, spec):
    pods = api.list("pods", metadata["namespace"], ",".join(map("=".join, spec["selector"]["matchLabels"].items())))
    healthy, desired = sum(map(is_ready, pods)), spec.get("minAvailable", len(pods) - spec.get("maxUnavailable", 0))
    status = {"expectedPods": len(pods), "currentHealthy": healthy, "desiredHealthy": desired}
    status |= {"disruptionsAllowed": max(0, healthy - desired), "conditions": [{"type": "DisruptionAllowed"}]}
    api.patch("poddisruptionbudgets", metadata["namespace"], metadata["name"], {"status": status})


def _deploy(api, deployment, kubelets, can_schedule):
    """Keep a Deployment's pods on ready nodes, spread evenly. Any toleration tolerates every NoSchedule taint."""
    namespace, name, spec = deployment["metadata"]["namespace"], deployment["metadata"]["name"], deployment["spec"]
    template, wanted = spec["template"], spec.get("replicas", 1)
    revision = digest(compact(template))[:8]
    nodes = {node["metadata"]["name"]: node["spec"] for node in api.list("nodes") if is_ready(node)}
    usable = [
        node
        for node, own in nodes.items()
        if can_schedule
        and not own.get("unschedulable")
        and all(taint["effect"] != "NoExecute" for taint in own.get("taints", ()))
        and ("tolerations" in template["spec"] or not own.get("taints"))
    ]
    placed = dict.fromkeys(f"{name}-{revision}-{number}" for number in range(wanted))
    for pod in api.list("pods", namespace, f"deployment={name}"):
        if pod["metadata"]["name"] in placed and pod["spec"].get("nodeName") in (None, *nodes):
            placed[pod["metadata"]["name"]] = pod["spec"].get("nodeName")
        else:
            api.delete(pod)
    can_schedule &= "schedulingGates" not in template["spec"]
    metadata = {
        "labels": {**template["metadata"]["labels"], "pod-template-hash": revision, "deployment": name},
        "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": name, "uid": "", "controller": True}
        ],
    }
    ready = 0
    for pod, former in placed.items():
        node = placed[pod] = former or min(usable * can_schedule, key=[*placed.values()].count, default=None)
        ready += (works := bool(node) and (namespace == "kube-system" or not kubelets[node].breaks_pods))
        status = {"phase": "Running" if node else "Pending", **_conditions(works)}
        if can_schedule:
            status["conditions"].append({"type": "PodScheduled", "status": str(bool(node))})
        if node != former:
            status["containerStatuses"] = [{"state": {"running": {"startedAt": timestamp(api.host.now)}}}]
        api.patch("pods", namespace, pod, {"metadata": metadata, "spec": {"nodeName": node}, "status": status})
    status = {"observedGeneration": 1, "replicas": wanted, "updatedReplicas": wanted}
    status |= {"readyReplicas": ready, "availableReplicas": ready, **_conditions(ready == wanted)}
    api.patch("deployments", namespace, name, {"status": status})
