"""Create a cluster on the same hosts with kubeadm, built from the same Go module.

kubeadm installs nothing, so `install` first gives the hosts packages, binaries, a running containerd with all images,
and the CA keys. There is no VIP; the endpoint is the first apiserver. kube-proxy and flannel are the services that `up`
installs, as their images cannot be built from Go modules alone.
"""

import json
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

from benchmarks.prepared import BEFORE_KUBERNETES, install, script_of, wait_until_ready
from benchmarks.testbed import Testbed
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.go.build import BuildSource
from kbootstrap.artifacts.images.assemble import write_image
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.recipes import Image
from kbootstrap.artifacts.source import ArtifactJob, SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.components.binaries import KUBECTL, KUBELET
from kbootstrap.components.node.images import IMPORT
from kbootstrap.events import ignore
from kbootstrap.hosts.connect import connect_unidentified
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.sections.settings import Endpoint
from kbootstrap.planning.artifacts import release_of
from kbootstrap.transport.parallel import on_all

NETWORK = {"phase": "network", "components": ["rbac", "kube-proxy", "flannel"]}
STATIC_PODS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
TOKEN = "abcdef.0123456789abcdef"
API = "kubeadm.k8s.io/v1beta4"
CONFIG = "/etc/kubeadm.yaml"
NAME_SERVERS = "/etc/kubeadm-resolv.conf"

INSTALL = f"""\
set -eu
chmod +x /usr/local/bin/kubeadm
ln -s {KUBELET.current.parent}/*/kubelet /usr/local/bin/
if cd {KUBECTL.current.parent}; then
  ln -s * current
  ln -s {KUBECTL.path()} /usr/local/bin/
  mkdir /root/.kube
  ln -s /etc/kubernetes/admin.conf /root/.kube/config
fi
mkdir /etc/kubernetes/manifests
cat >/etc/systemd/system/kubelet.service <<'END'
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=/usr/local/bin/kubelet --config=/var/lib/kubelet/config.yaml --kubeconfig=/etc/kubernetes/kubelet.conf \\
  --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf $KUBELET_KUBEADM_ARGS
Restart=always
END
systemctl daemon-reload
"""
"""The equivalent of installing the kubeadm, kubelet and kubectl packages."""


@dataclass
class Kubeadm:
    """The kubeadm installation, prepared again before every run."""

    testbed: Testbed
    _network: Mapping[str, str] = field(default_factory=dict)

    def renew(self) -> None:
        """Recreate the hosts, and build what `install` sends."""
        self.testbed.renew()
        _ = self._program, self._images

    def install(self) -> None:
        """Install all of kubeadm's prerequisites."""
        cluster, ssh = self._cluster, self.testbed.ssh
        plan = install(cluster, BEFORE_KUBERNETES, [NETWORK])

        def send(name: str, host: Host) -> None:
            for image in self._images if host.is_control_plane else ():
                ssh.send(name, image, f"{IMPORT} -")
            ssh.send(name, self._program, "cat >/usr/local/bin/kubeadm")
            ssh.run(name, INSTALL + _configured(cluster, host))

        on_all({host.name: host for host in cluster.hosts}, send)
        self._network = {task.host: script_of(task.changes) for task in plan.tasks_of("network")}

    def run(self) -> None:
        """Create the cluster. Workers join in parallel, and control-plane hosts one at a time, as etcd requires."""
        first, *others = self._cluster.control_planes
        self._kubeadm("init --skip-phases=addon/kube-proxy", first)
        with ThreadPoolExecutor(len(self.testbed.hosts)) as pool:
            workers = [pool.submit(self._kubeadm, "join", host) for host in self._cluster.hosts if host.is_only_worker]
            for host in others:
                self._kubeadm("join", host)
        for joined in workers:
            joined.result()
        with connect_unidentified(self._cluster, [first]) as (connections, _):
            wait_until_ready(self._cluster, connections)

    def _kubeadm(self, command: str, host: Host) -> None:
        line = f"kubeadm {command} --config={CONFIG} --ignore-preflight-errors=all </dev/null"
        self.testbed.ssh.run(host.name, f"set -e\n{line}\n{self._network[host.name]}")

    @cached_property
    def _cluster(self) -> Cluster:
        cluster = self.testbed.cluster
        endpoint = Endpoint(mode="external", address=str(cluster.control_planes[0].address))
        return replace(cluster, settings=cluster.settings.model_copy(update={"endpoint": endpoint}))

    @cached_property
    def _program(self) -> Path:
        kubernetes, work = load_catalogue().projects["kubernetes"], self.testbed.directory / "kubeadm"
        recipe = kubernetes.go.model_copy(update={"commands": {"kubeadm": "k8s.io/kubernetes/cmd/kubeadm"}})
        project = kubernetes.model_copy(update={"go": recipe})
        work.mkdir()
        job = ArtifactJob("kubeadm", project, str(self._cluster.kubernetes), ("kubeadm",), "amd64")
        return BuildSource(SourceSettings()).provide(job, work, ignore).files["kubeadm"]

    @cached_property
    def _images(self) -> list[Path]:
        """Build the images from the same binaries that `up` delivers."""
        wanted, files = release_of(self._cluster).refs(*STATIC_PODS), []
        for ref, binary in get_artifacts(wanted, SourceSettings(), default_cache()).items():
            name, file = ref.name, self.testbed.directory / f"{ref.name}.tar"
            image = Image(repository=f"registry.k8s.io/{name}", tag="v{version}", path=f"bin/{name}")
            write_image(file, binary.path, image.reference(binary.ref.version), image, name=name, arch="amd64")
            files.append(file)
        return files


def _configured(cluster: Cluster, host: Host) -> str:
    """Shell that writes kubeadm's configuration, and a name server for CoreDNS, which does not start without one."""
    documents = _init(cluster, host) if host == cluster.control_planes[0] else [_join(cluster, host)]
    text = "\n---\n".join(map(json.dumps, documents))
    return f"echo nameserver {host.address} >{NAME_SERVERS}\ncat >{CONFIG} <<'END'\n{text}\nEND\n"


def _init(cluster: Cluster, host: Host) -> list[dict[str, object]]:
    """The kubeadm configuration, with the lab inventory's settings for hosts that share a machine."""
    settings, release = cluster.settings, release_of(cluster)
    return [
        {"apiVersion": API, "kind": "InitConfiguration", "bootstrapTokens": [{"token": TOKEN}], **_apiserver(host)},
        {
            "apiVersion": API,
            "kind": "ClusterConfiguration",
            "kubernetesVersion": f"v{cluster.kubernetes}",
            "controlPlaneEndpoint": cluster.api_server_for(host),
            "encryptionAlgorithm": "ECDSA-P256",
            "networking": {"podSubnet": str(settings.network.pods)},
            "etcd": {"local": {"imageTag": f"v{release.etcd}", **_environment(settings.etcd.environment)}},
            "apiServer": _environment(settings.kube_apiserver.environment),
            "dns": {"imageTag": f"v{release.ref('coredns').version}"},
        },
        {
            "apiVersion": "kubelet.config.k8s.io/v1beta1",
            "kind": "KubeletConfiguration",
            "resolvConf": NAME_SERVERS,
            **settings.kubelet.config,
        },
    ]


def _join(cluster: Cluster, host: Host) -> dict[str, object]:
    token = {"apiServerEndpoint": cluster.api_server_for(host), "token": TOKEN, "unsafeSkipCAVerification": True}
    role = {"controlPlane": _apiserver(host)} if host.is_control_plane else {}
    return {"apiVersion": API, "kind": "JoinConfiguration", "discovery": {"bootstrapToken": token}, **role}


def _apiserver(host: Host) -> dict[str, object]:
    return {"localAPIEndpoint": {"advertiseAddress": str(host.address)}}


def _environment(variables: Mapping[str, str]) -> dict[str, object]:
    return {"extraEnvs": [{"name": name, "value": value} for name, value in variables.items()]}
