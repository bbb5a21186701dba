"""What a kubeadm cluster has that an inventory cannot express."""

import re
from collections.abc import Iterator

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.control_plane import etcd
from kbootstrap.errors import Advice, Problem
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.layouts.kubeadm import KUBEADM, MANIFESTS, STATIC_PODS
from kbootstrap.layouts.objects import SystemObjects
from kbootstrap.layouts.setup import Setup
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.policy.etcd_versions import patch_before_upgrade
from kbootstrap.model.policy.minors import UPGRADE_KBOOTSTRAP
from kbootstrap.model.versions import Version
from kbootstrap.operations.adoption.flags import REPEATABLE, daemons_of, unsupported_flags

EXPRESS = "express it in the inventory, if you need it"
RESET = "change it to kubeadm's default first"
_WITH_ETCD_3_6 = Version(1, 34, 0)


def obstacle(what: str, remedy: str, setting: str = "", host: str = "") -> Problem:
    """Create a reason not to adopt a cluster. If it has a `setting`, `--discard` with that name overrides it."""
    if not setting:
        return Problem.of(host, "adoption-unsupported", what, remedy)
    hint = remedy + f"; then pass --discard {setting}"
    return Problem(what, hint=hint, code="adoption-drops-setting", where=host, location=(setting,))


def setting_of(problem: Problem) -> str:
    """Return the name with which `--discard` overrides an obstacle; empty if it cannot."""
    return "".join(map(str, problem.location))


def cluster_obstacles(cluster: Cluster) -> Iterator[Problem]:
    """Yield the obstacles that the inventory shows."""
    releases = load_catalogue().releases
    if layout_of(cluster) != KUBEADM:
        yield obstacle("kubespray's etcd, DNS and proxies cannot be taken over", "keep operating it with kubespray")
    if cluster.kubernetes.series not in releases:
        remedy = f"upgrade it with kubeadm to one of {', '.join(releases)}"
        if cluster.kubernetes < _WITH_ETCD_3_6:
            remedy += (
                f". Before {_WITH_ETCD_3_6.series}, which brings etcd 3.6, move etcd to the newest 3.5,"
                f" at least {patch_before_upgrade(Version(3, 5, 0))}, as its upgrade guide asks:"
                " kubeadm's own may be older"
            )
        if cluster.kubernetes > load_catalogue().newest():
            remedy = UPGRADE_KBOOTSTRAP
        yield obstacle(f"kbootstrap does not install Kubernetes {cluster.kubernetes}", remedy)


def object_obstacles(cluster: Cluster, objects: SystemObjects) -> Iterator[Problem]:
    """Yield the obstacles among the Nodes and CoreDNS."""
    for node in objects.nodes:
        name, info = node["metadata"]["name"], node["status"]["nodeInfo"]
        if name not in {host.name for host in cluster.nodes}:
            yield obstacle("it is a node, but not in the inventory", "add it, or delete the node", host=name)
        elif info["kubeletVersion"] != f"v{cluster.kubernetes}":
            what = f"it runs Kubernetes {info['kubeletVersion']}, and the inventory has {cluster.kubernetes}"
            yield obstacle(what, "finish the upgrade with kubeadm, and update `cluster.kubernetes`", host=name)
        elif not re.match(r"containerd://v?[2-9]\.", info["containerRuntimeVersion"]):
            remedy = "install containerd 2 first: an older one could not take its containers back"
            if not info["containerRuntimeVersion"].startswith("containerd:"):
                remedy = "kbootstrap runs only containerd: drain the node, and switch its kubelet to containerd 2"
            yield obstacle(f"its runtime is {info['containerRuntimeVersion']}", remedy, host=name)
    service, deployment = (objects.named.get(name, {}) for name in ("Service/kube-dns", "Deployment/coredns"))
    if not deployment or service.get("spec", {}).get("clusterIP") != str(cluster.dns_addresses[0]):
        what = f"the cluster DNS is not the Deployment coredns behind kube-dns at {cluster.dns_addresses[0]}"
        yield obstacle(what, "keep operating it with kubeadm")


def host_obstacles(cluster: Cluster, host: Host, setup: Setup) -> Iterator[Problem]:
    """Yield the obstacles in a host's configuration."""
    unsupported = [*_pods(setup), *(_kubelet(host, setup) if host.is_node else ())]
    for daemon in daemons_of(host):
        if not setup.flags(daemon):
            yield obstacle(f"the flags of {daemon} cannot be read", Advice("{} shows why", "status"), host=host.name)
        unsupported += (("", what) for what in unsupported_flags(cluster, host, daemon, setup.flags(daemon)))
        repeated = {name for name, values in setup.arguments(daemon).items() if len({*values}) > 1}
        for name in sorted(repeated.difference(REPEATABLE)):
            what = f"{daemon} has --{name} with several values, and an inventory has one for each flag"
            yield obstacle(what, "give it once, with a comma-separated list if it takes one", host=host.name)
    yield from _other_pods(host, setup)
    yield from _etcd(host, setup) if host.is_etcd and setup.flags("etcd") else ()
    yield from _etcd_servers(cluster, host, setup)
    for setting, what in unsupported:
        yield obstacle(what, EXPRESS if setting else RESET, setting, host.name)
    for path in setup.lines("drop-ins") if host.is_node else ():
        if not path.endswith("kubelet.service.d/10-kubeadm.conf"):
            yield obstacle(f"{path} would replace kbootstrap's command", "remove its ExecStart", host=host.name)


def _etcd(host: Host, setup: Setup) -> Iterator[Problem]:
    """Yield what keeps kbootstrap's unit from replacing a member, with new certificates from the same CA."""
    flags = setup.flags("etcd")
    for flag in ("data-dir", "initial-advertise-peer-urls", "trusted-ca-file", "peer-trusted-ca-file"):
        if flag not in flags:
            yield obstacle(f"etcd has no --{flag}", "set it as kubeadm does", host=host.name)
    cas = [setup.file("etcd", flags.get(flag, "")) for flag in ("trusted-ca-file", "peer-trusted-ca-file")]
    cas.append(setup.file("kube-apiserver", setup.flags("kube-apiserver").get("etcd-cafile", "")))
    if len({ca.strip() for ca in cas if ca}) > 1:
        yield obstacle("etcd has several CAs", "use one for its servers, peers and clients", host=host.name)
    if not setup.container("etcd") and f"/{etcd.UNIT}" not in setup.sections.get("etcd-cgroup", ""):
        what = f"etcd runs neither from {MANIFESTS}/etcd.yaml nor in {etcd.UNIT}"
        yield obstacle(what, "run its binary in one of the two", host=host.name)
    for path in setup.lines("etcd-drop-ins"):
        yield obstacle(f"{path} would change kbootstrap's etcd", "move its settings into the unit", host=host.name)


def _etcd_servers(cluster: Cluster, host: Host, setup: Setup) -> Iterator[Problem]:
    """The members' new certificates have only their addresses."""
    known = {"", *map(etcd.client_url, cluster.etcd_members), etcd.servers_for(cluster, host)}
    if others := sorted(set(setup.flags("kube-apiserver").get("etcd-servers", "").split(",")) - known):
        remedy = "list the members' addresses in --etcd-servers, as the inventory has them"
        yield obstacle(f"kube-apiserver reaches etcd at {', '.join(others)}", remedy, host=host.name)


def _other_pods(host: Host, setup: Setup) -> Iterator[Problem]:
    """Yield the obstacles in the static pods that keep running. The kubelet also reads files such as etcd.yaml.bak."""
    for file in setup.other_static_pods:
        metadata = setup.document(f"pod/{file}").get("metadata")
        if isinstance(metadata, dict) and (name := metadata.get("name")) in STATIC_PODS:
            what = f"{MANIFESTS / file} also defines the static pod {name}, which would keep running"
            remedy = f"move the file out of {MANIFESTS}"
            if f"pod/{name}.yaml" not in setup.sections:
                what = f"the static pod {name} is in {MANIFESTS / file}, where kubeadm does not look for it"
                remedy = f"rename it to {name}.yaml, on one host at a time: the pod restarts"
            yield obstacle(what, remedy, host=host.name)
        elif "super-admin.conf" in setup.sections[f"pod/{file}"]:
            what = f"{MANIFESTS / file} uses super-admin.conf, which kbootstrap does not keep"
            yield obstacle(what, "mount admin.conf, which kube-vip can use after `kubeadm init`", host=host.name)


def _pods(setup: Setup) -> Iterator[tuple[str, str]]:
    for daemon in STATIC_PODS:
        spec = setup.pod(daemon).get("spec", {})
        if spec.get("containers", [])[1:] or spec.get("initContainers"):
            yield f"{daemon}:containers", f"the static pod {daemon} has further containers"
        if daemon not in ("etcd", "kube-apiserver") and setup.container(daemon).get("env"):
            yield f"{daemon}:env", f"the static pod {daemon} has environment variables"
        for path in ("/var/lib/etcd", "/etc/kubernetes/pki", "/etc/kubernetes/pki/etcd"):
            if (source := setup.host_path(daemon, path)) != path:
                yield "", f"{path} of {daemon} is {source} on the host"


def _kubelet(host: Host, setup: Setup) -> Iterator[tuple[str, str]]:
    config = setup.document("kubelet-config")
    if config.get("authentication", {}).get("anonymous", {}).get("enabled"):
        yield "kubelet:anonymous", "the kubelet accepts anonymous requests, and would reject them"
    if config.get("authorization", {}).get("mode", "Webhook") != "Webhook":
        yield "kubelet:authorization", "the kubelet authorizes all requests, and would ask the apiserver"
    if config.get("cgroupDriver") != "systemd":
        yield "", "the kubelet's cgroup driver is not systemd"
    if host.is_control_plane and str(config.get("staticPodPath", MANIFESTS)).rstrip("/") != str(MANIFESTS):
        yield "", f"the kubelet's staticPodPath is not {MANIFESTS}"
