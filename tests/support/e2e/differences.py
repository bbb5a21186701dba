"""What a workload can observe of a cluster, as flat keys and values, so that two clusters can be compared."""

import base64
import json
import re
import tomllib
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from kbootstrap.layouts.comparison import flatten, flatten_containerd
from tests.support.e2e.testbed import Testbed

PAGE = Path(__file__).parents[3] / "docs/reference/kubeadm-differences.md"

Observed = dict[str, str]

ANONYMOUS_PATHS = (
    *("/", "/api", "/apis", "/healthz", "/livez", "/readyz", "/metrics", "/openapi/v2", "/version"),
    *("/.well-known/openid-configuration", "/openid/v1/jwks", "/api/v1/namespaces/kube-public/configmaps/cluster-info"),
)
HOST_PATHS = """
/etc/cni/net.d /etc/containerd/config.toml /etc/kubernetes/kubelet.conf /etc/kubernetes/manifests
/etc/kubernetes/pki/ca.crt /etc/machine-id /opt/cni/bin /run/containerd/containerd.sock /run/netns /run/xtables.lock
/var/lib/cni /var/lib/containerd /var/lib/kubelet /var/lib/kubelet/config.yaml /var/lib/kubelet/device-plugins
/var/lib/kubelet/pki/kubelet-client-current.pem /var/lib/kubelet/plugins /var/lib/kubelet/plugins_registry
/var/lib/kubelet/pod-resources/kubelet.sock /var/lib/kubelet/pods /var/log/containers /var/log/pods
/usr/bin/containerd /usr/bin/crictl /usr/bin/kubelet /usr/bin/runc
""".split()  # noqa: SIM905 - shorter than a literal
"""What the DaemonSets of network, storage, logging, device and security projects mount."""

_KINDS = "configmaps,cronjobs,daemonsets,deployments,pdb,pods,rolebindings,roles,secrets,serviceaccounts,services"
_STATUS = (
    "--kubeconfig=/etc/kubernetes/admin.conf --insecure-skip-tls-verify --server=https://127.0.0.1:{} get --raw {}"
)
_WORKER = f"""\
for path in {" ".join(HOST_PATHS)}; do
  [ ! -e $path ] || echo "path $path=$(stat -L -c '%F, readable by others: %A' $path | sed -E 's/: .{{7}}(.).*/: \\1/')"
done
echo "path propagation=$(findmnt --noheadings --output PROPAGATION --target /var/lib/kubelet | head -n 1)"
"""
_POD = """\
account=root/var/run/secrets/kubernetes.io/serviceaccount
for one in $(pgrep -x coredns); do ! grep -qs kube-system /proc/$one/$account/namespace || pid=$one; done
echo "pod open files=$(awk '/^Max open files/ { print $4, $5 }' /proc/$pid/limits)"
echo "token=$(cut -d. -f1,2 /proc/$pid/$account/token)"
"""


def observe(testbed: Testbed) -> Observed:
    """Read a cluster on its first control-plane host and its first worker."""
    first, worker = (
        testbed.control_planes[0],
        next(node for node in testbed.nodes if node not in testbed.control_planes),
    )
    found = dict(
        [*_daemons(testbed, first, worker), *_objects(testbed), *_anonymous(testbed, first), *_node(testbed, worker)]
    )
    hosts = "|".join(testbed.spec.hosts)
    varying = {
        rf"{re.escape(str(testbed.spec.subnet.network_address).removesuffix('0'))}\d+": "ADDRESS",
        r"\b10\.2(44|50)\.0\.0/16": "PODS",
        rf"\b({hosts})\b": "HOST",
        re.escape(testbed.spec.name): "CLUSTER",
    }
    for pattern, name in varying.items():
        found = {re.sub(pattern, name, key): re.sub(pattern, name, value) for key, value in found.items()}
    return found


def listed(page: str) -> list[str]:
    """Return the patterns of keys in the last column of the page's tables. One in braces stands for several."""
    page = page.partition("## Clusters from")[0]
    cells = (line.removesuffix("|").rpartition("|")[2] for line in page.splitlines() if line.startswith("|"))
    return [one for cell in cells for span in re.findall(r"`([^`]+)`", cell) for one in _expanded(span)]


def compare(found: Mapping[str, Any], patterns: list[str]) -> tuple[list[str], list[str]]:
    """Return the differences that no pattern lists, and the patterns that list no difference."""
    unlisted = [f"{key}: {found[key]}" for key in found if not any(fnmatchcase(key, one) for one in patterns)]
    return unlisted, [one for one in patterns if not any(fnmatchcase(key, one) for key in found)]


def _expanded(span: str) -> list[str]:
    match = re.fullmatch(r"(.*?)\{(.*?)\}(.*)", span)
    return [one for part in match[2].split(",") for one in _expanded(match[1] + part + match[3])] if match else [span]


def _daemons(testbed: Testbed, first: str, worker: str) -> Iterator[tuple[str, str]]:
    """Yield the effective flags and configurations, with all defaults."""
    flags = {
        "kube-apiserver": testbed.kubectl("get --raw /flagz"),
        "kube-controller-manager": testbed.kubectl(_STATUS.format(10257, "/flagz")),
        "kube-scheduler": testbed.kubectl(_STATUS.format(10259, "/flagz")),
        "kubelet": testbed.kubectl(f"get --raw /api/v1/nodes/{worker}/proxy/flagz"),
        "etcd": testbed.ssh(first, "tr '\\0' '\\n' </proc/$(pgrep -nx etcd)/cmdline | sed -n 's/^--//p'"),
    }
    for daemon, text in flags.items():
        pairs = re.findall(r"^([a-z0-9_-]+)(?:: ?|=| |$)(.*)", text, re.MULTILINE)
        assert len(pairs) > 10, text
        for name, value in pairs:
            # The apiserver fills this flag from a Go map, in random order.
            items = sorted(value.strip("[] ").split(",")) if name == "watch-cache-sizes" else [value.strip()]
            yield f"{daemon} --{name}", ",".join(items)
    configurations = {
        "kubelet": testbed.kubectl(f"get --raw /api/v1/nodes/{worker}/proxy/configz"),
        "kube-proxy": testbed.ssh(worker, "curl --silent --fail http://127.0.0.1:10249/configz"),
        "kube-scheduler": testbed.kubectl(_STATUS.format(10259, "/configz")),
    }
    for daemon, text in configurations.items():
        yield from flatten(daemon, *json.loads(text).values())
    dump = testbed.ssh(worker, "$(readlink /proc/$(pgrep -nx containerd)/exe) config dump")
    yield from flatten_containerd(tomllib.loads(dump))


def _objects(testbed: Testbed) -> Iterator[tuple[str, str]]:
    """Yield the names of the objects in kube-system and kube-public, and all of CoreDNS."""
    for namespace in ("kube-system", "kube-public"):
        for item in json.loads(testbed.kubectl(f"-n {namespace} get {_KINDS} -o json"))["items"]:
            kind, name, owners = item["kind"], item["metadata"]["name"], item["metadata"].get("ownerReferences", ())
            if kind != "Pod" or any(owner["kind"] == "Node" for owner in owners):
                yield f"{namespace} {kind}/{name}", "present"
            if (kind, name) == ("ConfigMap", "coredns"):
                yield "dns Corefile", " ".join(item["data"]["Corefile"].split())
            if (kind, name) in (("Service", "kube-dns"), ("Deployment", "coredns")):
                yield from flatten(f"dns {kind}", {"labels": item["metadata"]["labels"], **item["spec"]}, ".")
    slices = "-n kube-system get endpointslices -l k8s-app=kube-dns -o jsonpath='{.items[0].ports[*].port}'"
    yield "dns ports", " ".join(sorted(testbed.kubectl(slices).split()))


def _anonymous(testbed: Testbed, host: str) -> Iterator[tuple[str, str]]:
    server = f"https://{testbed.spec.hosts[host].address}:6443"
    urls = " ".join(f"--output /dev/null {server}{path}" for path in ANONYMOUS_PATHS)
    codes = testbed.ssh(host, f"curl --silent --insecure --write-out '%{{http_code}} ' {urls}").split()
    return zip((f"anonymous {path}" for path in ANONYMOUS_PATHS), codes, strict=True)


def _node(testbed: Testbed, worker: str) -> Iterator[tuple[str, str]]:
    """Yield the paths on a worker, its Node object's labels, and the limits and token of a pod."""
    with_dns = testbed.kubectl("-n kube-system get pods -l k8s-app=kube-dns -o jsonpath='{.items[0].spec.nodeName}'")
    lines = f"{testbed.ssh(worker, _WORKER)}\n{testbed.ssh(with_dns, _POD)}".splitlines()
    found = dict(line.split("=", 1) for line in lines)
    header, claims = (json.loads(base64.urlsafe_b64decode(f"{part}==")) for part in found.pop("token").split("."))
    yield from found.items()
    token = {"algorithm": header["alg"], "days": (claims["exp"] - claims["iat"]) // 86400}
    yield from flatten("token", token | {name: claims[name] for name in ("iss", "aud")})
    yield from (
        (f"node label {name}", value)
        for name, value in json.loads(testbed.kubectl(f"get node {worker} -o jsonpath='{{.metadata.labels}}'")).items()
    )
