"""The inventory with which kbootstrap runs a cluster as kubeadm did. What the user has written takes precedence."""

import re
from collections.abc import Mapping, Sequence
from typing import Any

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.components.control_plane.kube_apiserver import EXTENSION_FLAG
from kbootstrap.components.objects import deep_merge
from kbootstrap.layouts.kubeadm import MANIFESTS
from kbootstrap.layouts.setup import yaml_mapping
from kbootstrap.model.cluster import Host
from kbootstrap.model.versions import Version
from kbootstrap.operations.adoption.containerd import containerd_sections
from kbootstrap.operations.adoption.coredns import dns_section
from kbootstrap.operations.adoption.daemons import daemon_section, take_issuers
from kbootstrap.operations.adoption.discover import runs_kube_proxy
from kbootstrap.operations.adoption.findings import Draft
from kbootstrap.operations.adoption.flags import SECTIONS, daemons_of

_OWN_KUBELET_KEYS = frozenset(
    """apiVersion kind authentication authorization cgroupDriver clusterDomain containerRuntimeEndpoint healthzPort
    healthzBindAddress rotateCertificates serverTLSBootstrap tlsCertFile tlsPrivateKeyFile
    """.split()  # noqa: SIM905 - shorter than a literal
)
_KUBELET_DEFAULTS = {"seccompDefault": False, "podPidsLimit": -1}
"""Kubernetes' defaults where kbootstrap's are stricter, and could break a pod at its next start."""
_OWN_PROXY_KEYS = frozenset(("apiVersion", "kind", "clientConnection", "clusterCIDR", "hostnameOverride", "mode"))
_ZERO: tuple[object, ...] = (None, "", "0s", "0", 0, {}, [])
"""kubeadm writes these values, and false, for keys that nobody has set."""
_NULL_IF_UNSET = (
    *("enabled", "localhostNodePorts", "masqueradeBit", "maxPerCore", "min", "oomScoreAdj"),
    *("tcpCloseWaitTimeout", "tcpEstablishedTimeout"),
)
_KUBELET_STRUCTS = ("authentication", "authorization", "crashLoopBackOff", "logging", "memorySwap")
_OWN_MOUNT = re.compile(r"""\bpath"?: *["']?/(?!etc/(kubernetes/(admin|pki)|ssl)|(var/)?run\b|(health|live|ready)z)""")
"""Matches a static pod's mount of a path that a new host would lack."""


class Translation(Draft):
    """Builds the inventory."""

    def inventory(self, written: Mapping[str, Any]) -> dict[str, Any]:
        """Return the inventory `written` with the cluster's settings, and without `managed_by`."""
        derived: dict[str, Any] = {section: self._daemon(daemon) for daemon, section in SECTIONS.items()}
        derived |= take_issuers(self, derived["kube_apiserver"]["extra_args"])
        derived["kube_apiserver"] = deep_merge(self._apiserver(), derived["kube_apiserver"])
        derived |= {"kube_proxy": self._kube_proxy(), "artifacts": {"versions": self._versions()}}
        derived["dns"] = dns_section(self)
        manager = self.found.setups[self.cluster.control_planes[0].name].flags("kube-controller-manager")
        derived["network"] = {} if manager.get("allocate-node-cidrs") == "true" else {"allocate_node_cidrs": False}
        if self.cluster.settings.network.pods6 and not derived["network"]:  # Kubernetes' default, not kbootstrap's
            derived["kube_controller_manager"]["extra_args"].setdefault("node-cidr-mask-size-ipv6", "64")
        nodes = {host.name: self._node(host) for host in self.cluster.nodes}
        for name in ("kubelet", "containerd", "host"):
            # `host` also applies to dedicated etcd hosts.
            others: list[dict[str, Any]] = [{}] if name == "host" and len(nodes) < len(self.cluster.hosts) else []
            derived[name] = _common([*(node[name] for node in nodes.values()), *others])
        hosts = {
            host: _without_empty({name: _without(section, derived[name]) for name, section in node.items()})
            for host, node in nodes.items()
        }
        merged = deep_merge({**_without_empty(derived), "hosts": hosts}, written)
        merged["hosts"] = {name: merged["hosts"][name] for name in written["hosts"]}
        merged["cluster"] = {key: value for key, value in written["cluster"].items() if key != "managed_by"}
        return merged

    def _daemon(self, daemon: str) -> dict[str, Any]:
        """Return the section of a control-plane daemon: what all of its hosts have."""
        hosts = (host for host in self.cluster.hosts if daemon in daemons_of(host))
        sections = {host.name: daemon_section(self, host, daemon) for host in hosts}
        common = _common(list(sections.values()))
        for name, section in sections.items():
            for part, entries in _without(section, common).items():
                for key in ("audit-policy-file",) if part == "audit_policy" else entries:
                    flag = key.partition(".")[0]  # a file is named after its flag
                    what = f"{flag} of {daemon} differs between the hosts"
                    self.refuse(what, f"{daemon}:{flag}", name, "make them equal")
        return common

    def _apiserver(self) -> dict[str, Any]:
        own = {name for host in self.cluster.control_planes for name in self.cluster.apiserver_names(host)}
        setups = [self.found.setups[host.name] for host in self.cluster.control_planes]
        flags = [setup.flags("kube-apiserver") for setup in setups]
        # keepalived, kube-vip and local proxies reach kubeadm's apiservers at other addresses than the host's.
        everywhere = {} if all("bind-address" in args for args in flags) else {"bind-address": "0.0.0.0"}  # noqa: S104
        anonymous = {"/version", *(path for setup in setups for path in setup.lines("health-checks"))}
        is_restricted = any("authentication-config" in args or args.get("anonymous-auth") == "false" for args in flags)
        return {
            "extra_sans": sorted(set(self.found.names) - own),
            "encryption": None if self.found.is_encrypted else "none",
            "kms": dict(self.found.kms or {}),
            "anonymous_paths": None if is_restricted else sorted(anonymous),
            "extra_args": {**everywhere, EXTENSION_FLAG: "true"},
        }

    def _node(self, host: Host) -> dict[str, dict[str, Any]]:
        """Return the sections that each node can have for itself."""
        same = {"clusterDNS": [str(self.cluster.dns_addresses[0])], "staticPodPath": str(MANIFESTS)}
        config = {
            key: value
            for key, value in kubelet_config(self.found.setups[host.name].document("kubelet-config")).items()
            if key not in _OWN_KUBELET_KEYS and value != same.get(key) and f"kubelet:{key}" not in self.discarded
        }
        kubelet = {"reserve": False, "config": _KUBELET_DEFAULTS | config, **daemon_section(self, host, "kubelet")}
        has_swap = config.get("failSwapOn") is False or kubelet["extra_args"].get("fail-swap-on") == "false"
        containerd, drop_in = containerd_sections(self, host)
        written = self.cluster.settings_for(host).host.files
        files = {path: file for path, file in (drop_in | self._static_pods(host)).items() if path not in written}
        swap = {"swap": "allow"} if has_swap else {}
        return {"kubelet": kubelet, "containerd": containerd, "host": {"files": files, **swap}}

    def _static_pods(self, host: Host) -> dict[str, Any]:
        """Return `host.files` for the user's static pods. One that needs other files stays with those, on the host."""
        setup, files = self.found.setups[host.name], {}
        for name in setup.other_static_pods:
            path, text = str(MANIFESTS / name), setup.sections[f"pod/{name}"]
            is_pod = yaml_mapping(text).get("kind") == "Pod" and re.fullmatch(r"[\w.-]+", name, re.ASCII)
            if is_pod and not _OWN_MOUNT.search(text):
                files[path] = {"source": self.copy(host, "static-pods", name, text, secret=True), "secret": True}
            else:
                self.unmanaged.append((host.name, path))
        return files

    def _kube_proxy(self) -> dict[str, Any]:
        if not runs_kube_proxy(self.found.objects):
            return {"mode": "none"}
        config = proxy_config(self.found.objects.data("kube-proxy").get("config.conf", ""))
        kept = {key: value for key, value in config.items() if key not in _OWN_PROXY_KEYS}
        kept = {key: value for key, value in kept.items() if f"kube-proxy:{key}" not in self.discarded}
        return {"mode": config["mode"], "config": kept}

    def _versions(self) -> dict[str, str]:
        """Pin etcd to its running version, and containerd if it is newer than the tested one."""
        release = load_catalogue().releases.get(self.cluster.kubernetes.series)
        if release is None:
            return {}
        runtimes = (node["status"]["nodeInfo"]["containerRuntimeVersion"] for node in self.found.objects.nodes)
        matches = filter(None, (re.match(r"containerd://v?(\d+\.\d+\.\d+)", runtime) for runtime in runtimes))
        newest = max(map(Version.parse, (release.companions["containerd"], *(match[1] for match in matches))))
        running = {"etcd": self.found.etcd, "containerd": str(newest)}
        return {name: version for name, version in running.items() if version != release.companions[name]}


def kubelet_config(config: Mapping[str, Any]) -> dict[str, Any]:
    """Return the keys of a KubeletConfiguration that are set. Elsewhere than in its structs, an empty value is set."""
    plain = {key: value for key, value in config.items() if key not in _KUBELET_STRUCTS and value not in (None, "0s")}
    return plain | _pruned({key: config.get(key) for key in _KUBELET_STRUCTS})


def proxy_config(text: str) -> dict[str, Any]:
    """Return the keys of a KubeProxyConfiguration that are set, and its mode."""
    config = {"mode": "iptables", **_pruned(yaml_mapping(text))}
    return {key: value for key, value in config.items() if (key, value) != ("bindAddress", "0.0.0.0")}  # noqa: S104


def _pruned(value: Mapping[str, Any]) -> dict[str, Any]:
    """Return nested structs without their unset values."""
    inner = {
        key: _pruned(item) if isinstance(item, dict) and key != "featureGates" else item for key, item in value.items()
    }
    return {key: item for key, item in inner.items() if item not in ((None,) if key in _NULL_IF_UNSET else _ZERO)}


def _without_empty(sections: Mapping[str, Mapping[str, Any]]) -> dict[str, Any]:
    """Drop empty sections and their empty keys. Anything deeper, such as the empty value of a flag, stays."""
    kept = {
        name: {key: value for key, value in section.items() if value not in (None, {}, [])}
        for name, section in sections.items()
    }
    return {name: section for name, section in kept.items() if section}


def _common(sections: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Return the values that all sections have, and the common entries of their mappings."""
    common: dict[str, Any] = {}
    for part, first in sections[0].items():
        if isinstance(first, dict):
            common[part] = dict(
                entry for entry in first.items() if all(entry in section.get(part, {}).items() for section in sections)
            )
        elif all(section.get(part) == first for section in sections):
            common[part] = first
    return common


def _without(section: Mapping[str, Any], common: Mapping[str, Any]) -> dict[str, Any]:
    rest = {part: value for part, value in section.items() if value != common.get(part)}
    return rest | {
        part: {key: value for key, value in mapping.items() if key not in common[part]}
        for part, mapping in rest.items()
        if part in common
    }
