"""Clusters that kubeadm creates on lab hosts, with its own keys, static pods, kube-proxy and CoreDNS.

kbootstrap's cache supplies the binaries and packages, but no step of kbootstrap runs on the hosts. The images are
stand-ins with the paths of upstream's. kubespray's layout is reproduced from its roles; Ansible is not run.
"""

import base64
import json
import platform
import secrets
import subprocess
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cached_property
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from shlex import quote
from typing import Any

import yaml

from kbootstrap.artifacts.artifact import ArtifactRef
from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.artifacts.deb.packages import fetch_packages
from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import Cache, bundled_key, default_cache
from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.lab.inventory import inventory
from kbootstrap.pki.issue import create_ca, issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from tests.support.e2e import upstream
from tests.support.e2e.testbed import Testbed
from tests.support.e2e.versions import DEFAULT, lab_release

OLDER = "1.29.4"
"""The oldest supported minor version, as conda-forge builds it."""
OLDER_ETCD = "3.5.33"
PODS = "10.250.0.0/16"
MANIFESTS = "/etc/kubernetes/manifests"
TOKEN = "abcdef.0123456789abcdef"
REPOSITORY = f"{upstream.REGISTRY}/kubeadm"

_PACKAGES = ("conntrack", "curl", "dbus", "ethtool", "iptables", "kmod", "mount", "nftables", "socat")
_NGINX = ("nginx-light", "libnginx-mod-stream")
_IMAGE_PACKAGES = ("conntrack", "iptables", "nftables")
_CONTROL_PLANE = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_RUNTIME = ("containerd", "containerd-shim-runc-v2", "ctr", "runc", "crictl")
_PLUGINS = ("bridge", "loopback", "host-local", "portmap")

_IMPORT = "CONTAINERD_SUPPRESS_DEPRECATION_WARNINGS=1 ctr -n k8s.io images import --local - >/dev/null"

_NODE = """\
set -eu
systemctl start dbus
printf 'net.ipv4.ip_forward=1\\nnet.bridge.bridge-nf-call-iptables=1\\n' >/etc/sysctl.d/k8s.conf
sysctl -qp /etc/sysctl.d/k8s.conf
mkdir -p /etc/containerd /etc/kubernetes/manifests /usr/lib/systemd/system/kubelet.service.d
echo "nameserver ADDRESS" >/etc/pods-resolv.conf
containerd config default | sed -E -e "s|( sandbox = ).*|\\1'PAUSE'|" \\
  -e 's/(SystemdCgroup|restrict_oom_score_adj) = false/\\1 = true/' >/etc/containerd/config.toml
cd /usr/lib/systemd/system
printf '%s\\n' [Service] Type=notify ExecStart=/usr/bin/containerd Delegate=yes KillMode=process Restart=always \\
  [Install] WantedBy=multi-user.target >containerd.service
printf '%s\\n' [Unit] StartLimitIntervalSec=0 [Service] ExecStart=/usr/bin/kubelet Restart=always RestartSec=2 \\
  [Install] WantedBy=multi-user.target >kubelet.service
cat >kubelet.service.d/10-kubeadm.conf <<'END'
[Service]
EnvironmentFile=-/var/lib/kubelet/kubeadm-flags.env
ExecStart=
ExecStart=/usr/bin/kubelet --bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf \\
  --kubeconfig=/etc/kubernetes/kubelet.conf --config=/var/lib/kubelet/config.yaml $KUBELET_KUBEADM_ARGS
END
systemctl enable --quiet kubelet
systemctl enable --quiet --now containerd
"""
"""What the packages of kubeadm and containerd install, and what their documentation asks for."""

_NGINX_CONFIG = """\
load_module /usr/lib/nginx/modules/ngx_stream_module.so;
pid /run/nginx.pid;
events {{}}
stream {{
  upstream api {{ least_conn; {servers} }}
  server {{ listen {listen}; proxy_pass api; proxy_timeout 10m; proxy_connect_timeout 1s; }}
}}
"""
"""A load balancer with the settings of kubespray's."""

_BALANCER = """\
set -eu
cat >/etc/haproxy/haproxy.cfg <<END
global
  maxconn 2000
listen apiserver
  bind :8443
  mode tcp
  balance roundrobin
  option httpchk GET /healthz
  option redispatch
  retries 1
  timeout connect 5s
  timeout check 10s
  timeout client 35s
  timeout server 35s
{servers}END
cat >/etc/keepalived/keepalived.conf <<END
vrrp_script api {{
  script "/usr/bin/curl -sfk --max-time 2 -o /dev/null https://localhost:8443/healthz"
  interval 3
  fall 10
  rise 2
  weight -2
}}
vrrp_instance api {{
  interface $(ip -o route get {vip} | sed 's/.* dev \\([^ ]*\\).*/\\1/')
  virtual_router_id 51
  priority {priority}
  virtual_ipaddress {{
    {vip}
  }}
  track_script {{
    api
  }}
}}
END
systemctl enable --quiet haproxy keepalived
systemctl restart haproxy keepalived
"""
"""keepalived and HAProxy as services, with the health checks and timeouts of kubeadm's HA guide."""

_FLANNELD = f"""\
mkdir -p /etc/kube-flannel
echo '{json.dumps({"Network": PODS, "Backend": {"Type": "vxlan"}})}' >/etc/kube-flannel/net-conf.json
(until [ -s /run/flannel/subnet.env ]; do sleep 0.2; done; . /run/flannel/subnet.env
cat >/etc/cni/net.d/10-flannel.conflist <<END
{{"cniVersion": "1.0.0", "name": "cbr0", "plugins": [{{"type": "bridge", "isDefaultGateway": true, "hairpinMode": true,
"mtu": $FLANNEL_MTU, "ipam": {{"type": "host-local", "subnet": "${{FLANNEL_SUBNET%.*}}.0/24"}}}}]}}
END
) &
exec flanneld --ip-masq --kube-subnet-mgr
"""


def _flannel(image: str) -> list[dict[str, Any]]:
    """flannel as a DaemonSet, with the object names of its upstream manifest."""
    named, rbac = {"name": "flannel", "namespace": "kube-flannel"}, "rbac.authorization.k8s.io"
    fields = {"POD_NAME": "metadata.name", "POD_NAMESPACE": "metadata.namespace"}
    container = {
        "name": "flannel",
        "image": image,
        "command": ["sh", "-c", _FLANNELD],
        "securityContext": {"capabilities": {"add": ["NET_ADMIN", "NET_RAW"]}},
        "env": [{"name": name, "valueFrom": {"fieldRef": {"fieldPath": path}}} for name, path in fields.items()],
        "volumeMounts": [{"name": "cni", "mountPath": "/etc/cni/net.d"}],
    }
    pod = {
        "hostNetwork": True,
        "serviceAccountName": "flannel",
        "terminationGracePeriodSeconds": 1,
        "tolerations": [{"operator": "Exists"}],
        "containers": [container],
        "volumes": [{"name": "cni", "hostPath": {"path": "/etc/cni/net.d", "type": "DirectoryOrCreate"}}],
    }
    labels = {"app": "flannel"}
    rule = {"apiGroups": [""], "resources": ["pods", "nodes", "nodes/status"], "verbs": ["*"]}
    return [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "kube-flannel"}},
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": named},
        {"apiVersion": f"{rbac}/v1", "kind": "ClusterRole", "metadata": {"name": "flannel"}, "rules": [rule]},
        {
            "apiVersion": f"{rbac}/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": "flannel"},
            "roleRef": {"apiGroup": rbac, "kind": "ClusterRole", "name": "flannel"},
            "subjects": [{"kind": "ServiceAccount", **named}],
        },
        {
            "apiVersion": "apps/v1",
            "kind": "DaemonSet",
            "metadata": named,
            "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
        },
    ]


def conda_binaries(version: str) -> Path:
    """Return the directory with conda-forge's build of Kubernetes."""
    prefix = upstream.tools_directory("conda") / version
    if not (prefix / "bin/kubeadm").exists():
        packages = (f"kubernetes-{part}={version}" for part in ("server", "node", "client"))
        command = ["micromamba", "create", "--quiet", "--yes", "--prefix", prefix, "-c", "conda-forge", *packages]
        subprocess.run(command, check=True, timeout=upstream.BUILD_SECONDS)
    return prefix / "bin"


@dataclass
class Kubeadm:
    """A kubeadm cluster with stacked etcd. The lab's host `bare1` is its load balancer."""

    testbed: Testbed
    version: str = DEFAULT
    etcd_version: str | None = None
    api: str = field(default="kubeadm.k8s.io/v1beta4", init=False)

    def create(self) -> None:
        """Install the hosts, and run `kubeadm init` and `kubeadm join`."""
        self.install()
        self.prepare()
        first, *others = self.testbed.control_planes
        key = secrets.token_hex(32)
        init = {"kind": "InitConfiguration", "bootstrapTokens": [{"token": TOKEN}], "certificateKey": key}
        self._kubeadm(first, f"init {'--upload-certs' if others else ''}", init, *self._cluster_documents())
        for host in self.testbed.nodes[1:]:
            self._join(host, key)
        self.testbed.on_all(
            "mkdir -p ~/.kube; cp /etc/kubernetes/admin.conf ~/.kube/config", self.testbed.control_planes
        )
        self.install_network()
        self.testbed.ssh(first, "kubectl wait --for=condition=Ready nodes --all --timeout=180s", timeout=200)
        self.finish()
        # Both pods of CoreDNS are on the node that was Ready first. Without old pods, their anti-affinity spreads them.
        self.testbed.ssh(first, "kubectl -n kube-system scale deployment/coredns --replicas=0")
        self.testbed.ssh(first, "kubectl -n kube-system delete pods -l k8s-app=kube-dns --grace-period=1")
        self.testbed.ssh(first, "kubectl -n kube-system scale deployment/coredns --replicas=2")
        self.testbed.ssh(first, "kubectl -n kube-system rollout status deployment/coredns --timeout=180s", timeout=200)

    def install(self) -> None:
        """Install the packages and the images."""
        images = self.images()
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda host: self._install(host, images), self.testbed.spec.hosts))

    def upgrade(self) -> None:
        """Upgrade the only control-plane host to this object's versions, with kubeadm. The kubelets stay."""
        self.copy("cp1", ("kubeadm",), "/usr/bin")
        for name, file in self.images().items():
            for host in self.testbed.nodes if name == "kube-proxy" else ["cp1"]:
                self.send(host, file, _IMPORT)
        config = "kubectl -n kube-system get configmap kubeadm-config -o yaml"
        self.testbed.ssh("cp1", f"{config} | sed 's/Tag: v3.*/Tag: v{self._versions['etcd']}/' | kubectl replace -f -")
        options = {
            "kubernetesVersion": f"v{self.version}",
            "imagePullPolicy": "Never",
            "skipPhases": ["addon/coredns"],  # the lab's CoreDNS is newer than this kubeadm knows
            "ignorePreflightErrors": ["all"],
        }
        text = yaml.safe_dump(
            {"apiVersion": self.api, "kind": "UpgradeConfiguration", "apply": options | {"forceUpgrade": True}}
        )
        self.testbed.ssh(
            "cp1", "cat >upgrade.yaml; kubeadm upgrade apply --config=upgrade.yaml", stdin=text, timeout=900
        )

    def join_again(self, host: str, via: str) -> None:
        """Reset a control-plane host, and add it with the commands of the manual."""
        self.testbed.ssh(
            host, "kubeadm reset --force --skip-phases=remove-etcd-member; rm -rf /var/lib/etcd/*", timeout=300
        )
        self._join(host, self.testbed.ssh(via, "kubeadm init phase upload-certs --upload-certs").split()[-1])

    def _join(self, host: str, key: str) -> None:
        discovery = {"apiServerEndpoint": self.endpoint, "token": TOKEN, "unsafeSkipCAVerification": True}
        role = {"controlPlane": {"certificateKey": key}} if host in self.testbed.control_planes else {}
        self._kubeadm(host, "join", {"kind": "JoinConfiguration", "discovery": {"bootstrapToken": discovery}} | role)

    @property
    def endpoint(self) -> str:
        return f"{self.address('bare1')}:6443"

    @property
    def kubelets(self) -> list[str]:
        return self.testbed.nodes

    def address(self, host: str) -> IPv4Address:
        return self.testbed.spec.hosts[host].address

    def prepare(self) -> None:
        """Set up what kubeadm expects to exist."""
        self.balance("bare1", "6443")

    def install_network(self) -> None:
        """Install the pod network."""
        self.testbed.ssh("cp1", "kubectl apply -f -", stdin=yaml.safe_dump_all(_flannel(self._reference("flannel"))))

    def finish(self) -> None:
        """Change what the installer changes after kubeadm."""

    def settings(self) -> dict[str, Any]:
        """More keys of the ClusterConfiguration."""
        garbage = {"extraEnvs": [{"name": "GOGC", "value": "400"}]}
        return {
            "etcd": {"local": {"imageTag": f"v{self._versions['etcd']}", **garbage}},
            "apiServer": {
                "certSANs": ["api.example.com"],
                "extraArgs": [{"name": "event-ttl", "value": "2h"}],
                **garbage,
            },
        }

    def kubelet_settings(self) -> dict[str, Any]:
        """The keys of the KubeletConfiguration."""
        return self.lab["kubelet"]["config"] | {"resolvConf": "/etc/pods-resolv.conf"}

    def balance(self, host: str, listen: str) -> None:
        """Run an nginx on a host in front of the apiservers."""
        self._install_packages(host, _NGINX)
        servers = " ".join(f"server {self.address(name)}:6443;" for name in self.testbed.control_planes)
        config = _NGINX_CONFIG.format(servers=servers, listen=listen)
        self.testbed.ssh(host, "cat >/etc/nginx/nginx.conf; systemctl restart nginx", stdin=config)

    def write_encryption_key(self, path: str) -> None:
        """Write an EncryptionConfiguration with a new key on the control-plane hosts."""
        key = {"name": "key", "secret": base64.b64encode(secrets.token_bytes(32)).decode()}
        resources = [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": [key]}}, {"identity": {}}]}]
        config = {"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources}
        for host in self.testbed.control_planes:
            self.testbed.ssh(host, f"install -D --mode=600 /dev/stdin {path}", stdin=yaml.safe_dump(config))

    def send(self, host: str, file: Path, command: str) -> None:
        """Run a command on a host with a file as its standard input."""
        with file.open("rb") as content:
            subprocess.run(
                ["ssh", "-F", self.testbed.lab.ssh_config, host, command], stdin=content, check=True, timeout=300
            )

    def copy(self, host: str, names: tuple[str, ...], directory: str) -> None:
        """Install binaries on a host."""
        for name in names:
            self.send(host, self.binaries[name], f"install -D /dev/stdin {directory}/{name}")

    @cached_property
    def lab(self) -> dict[str, Any]:
        return yaml.safe_load(inventory(self.testbed.spec))

    @cached_property
    def _release(self) -> Any:
        return lab_release(etcd=self.etcd_version) if self.etcd_version else lab_release()

    @cached_property
    def _versions(self) -> Mapping[str, str]:
        return {**self._release.versions, "kubernetes": self.version}

    @cached_property
    def binaries(self) -> dict[str, Path]:
        """The local files of all binaries, and of the images `pause` and `coredns`, by name."""
        kubernetes = (*_CONTROL_PLANE, "kube-proxy", "kubelet", "kubectl")
        names = (*kubernetes, *_RUNTIME, *_PLUGINS, "etcd", "etcdctl", "etcdutl", "flanneld", "pause", "coredns")
        cached = get_artifacts(self._release.refs(*names), SourceSettings(), default_cache())
        files = {ref.name: artifact.path for ref, artifact in cached.items()}
        if self.version != DEFAULT:
            return files | {name: conda_binaries(self.version) / name for name in (*kubernetes, "kubeadm")}
        stamp = load_catalogue().projects["kubernetes"].go.stamp
        command = {"kubeadm": "k8s.io/kubernetes/cmd/kubeadm"}
        return files | upstream.binaries("k8s.io/kubernetes", self.version, command, stamp=stamp)

    def _reference(self, name: str) -> str:
        return f"{REPOSITORY}/{name}:v{self._versions.get(name, self.version)}"

    def images(self) -> dict[str, Path]:
        """Build the images. Like those of registry.k8s.io before etcd 3.6, the one for etcd lacks etcdutl."""
        commands = {name: (name,) for name in (*_CONTROL_PLANE, "kube-proxy")}
        commands |= {"etcd": ("etcd", "etcdctl"), "flannel": ("flanneld",)}
        is_static = self.version == DEFAULT
        return {
            name: upstream.image(
                self._reference(name).removeprefix(f"{upstream.REGISTRY}/"),
                lambda names=names: {f"usr/local/bin/{one}": self.binaries[one] for one in names},
                () if is_static and name not in ("kube-proxy", "flannel") else _IMAGE_PACKAGES,
            )
            for name, names in commands.items()
        }

    def _install_packages(self, host: str, names: tuple[str, ...]) -> None:
        installed = InstalledPackages().value(self.testbed.ssh(host, InstalledPackages().command).encode())
        release = platform.freedesktop_os_release()["VERSION_CODENAME"]
        debs = fetch_packages(names, release=release, arch=upstream.ARCH, installed=installed, cache=default_cache())
        for number, deb in enumerate(debs.debs):
            self.send(host, deb.path, f"install -D /dev/stdin /tmp/debs/{number:03}.deb")
        self.testbed.ssh(host, "dpkg --force-unsafe-io --install /tmp/debs/* && rm -r /tmp/debs", timeout=300)

    def _install(self, host: str, images: Mapping[str, Path]) -> None:
        if host not in self.kubelets:
            return
        is_control_plane = host in self.testbed.control_planes or host not in self.testbed.nodes
        self._install_packages(host, _PACKAGES)
        self.copy(host, (*_RUNTIME, "kubeadm", "kubelet", *(["kubectl"] if is_control_plane else [])), "/usr/bin")
        self.copy(host, _PLUGINS, "/opt/cni/bin")
        pause, coredns = (self._release.image_reference(name) for name in ("pause", "coredns"))
        self.testbed.ssh(host, _NODE.replace("PAUSE", pause).replace("ADDRESS", str(self.address(host))))
        wanted = [file for name, file in images.items() if is_control_plane or name in ("kube-proxy", "flannel")]
        for file in (*wanted, self.binaries["pause"], self.binaries["coredns"]):
            self.send(host, file, _IMPORT)
        self.testbed.ssh(host, f"ctr -n k8s.io images tag {coredns} {self._reference('coredns')}")

    def _cluster_documents(self) -> list[dict[str, Any]]:
        cluster = {
            "kind": "ClusterConfiguration",
            "clusterName": self.testbed.spec.name,
            "kubernetesVersion": f"v{self.version}",
            "controlPlaneEndpoint": self.endpoint,
            "imageRepository": REPOSITORY,
            "networking": {"podSubnet": PODS},
            "dns": {"imageTag": f"v{self._versions['coredns']}"},
        }
        kubelet = {"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration"}
        proxy = {"apiVersion": "kubeproxy.config.k8s.io/v1alpha1", "kind": "KubeProxyConfiguration"}
        return [cluster | self.settings(), kubelet | self.kubelet_settings(), proxy | self.lab["kube_proxy"]["config"]]

    def _kubeadm(self, host: str, command: str, *documents: dict[str, Any]) -> None:
        first = documents[0] | {"nodeRegistration": {"imagePullPolicy": "Never", "ignorePreflightErrors": ["all"]}}
        text = yaml.safe_dump_all({"apiVersion": self.api} | one for one in (first, *documents[1:]))
        script = (
            f"cat >/etc/kubernetes/kubeadm-config.yaml; kubeadm {command} --config=/etc/kubernetes/kubeadm-config.yaml"
        )
        self.testbed.ssh(host, script, stdin=text, timeout=400)


class Plain(Kubeadm):
    """What `kubeadm init` makes by default: one control-plane host, without `controlPlaneEndpoint`."""

    @property
    def endpoint(self) -> str:
        return f"{self.address('cp1')}:6443"

    def prepare(self) -> None:
        """It has no load balancer."""

    def settings(self) -> dict[str, Any]:
        return super().settings() | {"controlPlaneEndpoint": ""}


class OwnNetwork(Plain):
    """`Plain` without pod CIDRs or kube-proxy, as for Cilium: static routes and a renamed kube-proxy stand in."""

    def settings(self) -> dict[str, Any]:
        return super().settings() | {"networking": {}, "proxy": {"disabled": True}}

    def install_network(self) -> None:
        subnets = dict(zip(self.testbed.nodes, IPv4Network(PODS).subnets(new_prefix=24), strict=False))
        for host, subnet in subnets.items():
            bridge = {"type": "bridge", "isDefaultGateway": True, "ipam": {"type": "host-local", "subnet": str(subnet)}}
            config = {"cniVersion": "1.0.0", "name": "own", "plugins": [bridge | {"hairpinMode": True}]}
            routes = (f"ip route add {one} via {self.address(name)}" for name, one in subnets.items() if name != host)
            script = "; ".join(("set -e", *routes, "install -D --mode=644 /dev/stdin /etc/cni/net.d/10-own.conflist"))
            self.testbed.ssh(host, script, stdin=json.dumps(config))
        api = {"KUBERNETES_SERVICE_HOST": str(self.address("cp1")), "KUBERNETES_SERVICE_PORT": "6443"}
        container = {
            "name": "proxy",
            "image": self._reference("kube-proxy"),
            "command": ["kube-proxy", "--conntrack-max-per-core=0", "--healthz-bind-address=127.0.0.1:10256"],
            "securityContext": {"privileged": True},
            "env": [{"name": name, "value": value} for name, value in api.items()],
        }
        pod = {"hostNetwork": True, "tolerations": [{"operator": "Exists"}], "containers": [container]}
        labels = {"app": "service-proxy"}
        spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
        daemon_set = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "service-proxy"}, "spec": spec}
        role = "--clusterrole=system:node-proxier --serviceaccount=kube-system:default"
        self.testbed.kubectl(f"create clusterrolebinding service-proxy {role}")
        self.testbed.ssh("cp1", "kubectl -n kube-system create -f -", stdin=json.dumps(daemon_set))


class ExternalEtcd(Plain):
    """One control-plane host, with the etcd of kubeadm's guide: static pods under kubelets that join no cluster."""

    PKI = "/etc/kubernetes/pki"

    @property
    def kubelets(self) -> list[str]:
        return list(self.testbed.spec.hosts)

    @property
    def members(self) -> list[str]:
        return [name for name in self.kubelets if name not in self.testbed.nodes]

    def prepare(self) -> None:
        first = self.members[0]
        self.testbed.ssh(first, f"kubeadm init phase certs etcd-ca --kubernetes-version=v{self.version}")
        for host in self.members:
            self._copy_keys(first, host, "etcd/ca.*")
            self._start_member(host)
        self._copy_keys(first, "cp1", "etcd/ca.crt apiserver-etcd-client.*")
        self.testbed.on_all(f"rm {self.PKI}/etcd/ca.key", self.members[1:])

    def _copy_keys(self, source: str, host: str, files: str) -> None:
        archive = self.testbed.ssh(source, f"cd {self.PKI}; tar -c {files} | base64")
        self.testbed.ssh(host, f"mkdir -p {self.PKI}; base64 -d | tar -xC {self.PKI}", stdin=archive)

    def _start_member(self, host: str) -> None:
        names = {name: f"infra{number}" for number, name in enumerate(self.members)}
        peers = ",".join(f"{names[name]}=https://{self.address(name)}:2380" for name in names)
        flags = {
            "name": names[host],
            "initial-cluster": peers,
            "listen-client-urls": f"https://{self.address(host)}:2379",
        }
        cluster, kubelet, _ = self._cluster_documents()
        cluster["etcd"] = super().settings()["etcd"]
        cluster["etcd"]["local"]["extraArgs"] = [{"name": name, "value": value} for name, value in flags.items()]
        certificates = ("etcd-server", "etcd-peer", "etcd-healthcheck-client", "apiserver-etcd-client")
        for phase in (*(f"certs {name}" for name in certificates), "etcd local"):
            self._kubeadm(host, f"init phase {phase}", {"kind": "InitConfiguration"}, cluster)
        kubelet |= {"authentication": {"webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"}}
        kubelet |= {"cgroupDriver": "systemd", "address": "127.0.0.1", "staticPodPath": MANIFESTS}
        directory = "/etc/systemd/system/kubelet.service.d"
        script = f"""set -e; mkdir -p {directory}; cd {directory}; cat >kubelet.conf
printf '%s\\n' [Service] ExecStart= "ExecStart=/usr/bin/kubelet --config=$PWD/kubelet.conf" \\
  >20-etcd-service-manager.conf
systemctl daemon-reload; systemctl restart kubelet"""
        self.testbed.ssh(host, script, stdin=yaml.safe_dump(kubelet))

    def settings(self) -> dict[str, Any]:
        external = {
            "endpoints": [f"https://{self.address(host)}:2379" for host in self.members],
            "caFile": f"{self.PKI}/etcd/ca.crt",
            "certFile": f"{self.PKI}/apiserver-etcd-client.crt",
            "keyFile": f"{self.PKI}/apiserver-etcd-client.key",
        }
        return super().settings() | {"etcd": {"external": external}}


class Unconfigured(Plain):
    """`Plain` without the settings that the other tests give it."""

    def settings(self) -> dict[str, Any]:
        return {"controlPlaneEndpoint": "", "etcd": {"local": {"imageTag": f"v{self._versions['etcd']}"}}}

    def kubelet_settings(self) -> dict[str, Any]:
        return super().kubelet_settings() | {"failSwapOn": False}  # as in the lab's inventory


class HighlyAvailable(Kubeadm):
    """The cluster of kubeadm's HA guide, with keepalived and HAProxy on the control plane; it encrypts Secrets."""

    DIRECTORY = "/etc/encryption"

    @property
    def endpoint(self) -> str:
        return f"{self.testbed.spec.vip}:8443"

    def prepare(self) -> None:
        hosts = self.testbed.control_planes
        servers = "".join(f"  server {name} {self.address(name)}:6443 check check-ssl verify none\n" for name in hosts)
        for host in hosts:
            self._install_packages(host, ("haproxy", "keepalived"))
            self.testbed.ssh(
                host, _BALANCER.format(servers=servers, vip=self.testbed.spec.vip, priority=100 + (host == "cp1"))
            )
        self.write_encryption_key(f"{self.DIRECTORY}/enc.yaml")

    def settings(self) -> dict[str, Any]:
        settings = super().settings()
        apiserver = settings["apiServer"]
        apiserver["extraArgs"].append({"name": "encryption-provider-config", "value": f"{self.DIRECTORY}/enc.yaml"})
        apiserver["extraVolumes"] = [{"name": "enc", "hostPath": self.DIRECTORY, "mountPath": self.DIRECTORY}]
        return settings


@dataclass
class Kubespray(Kubeadm):
    """An old cluster in kubespray's layout: etcd as a service on the hosts, and an nginx on each worker."""

    version: str = OLDER
    etcd_version: str | None = OLDER_ETCD
    api: str = field(default="kubeadm.k8s.io/v1beta3", init=False)

    SSL = "/etc/ssl/etcd/ssl"
    ENCRYPTION = "/etc/kubernetes/ssl/secrets_encryption.yaml"

    @property
    def endpoint(self) -> str:
        return f"{self.address('cp1')}:6443"

    @property
    def members(self) -> dict[str, str]:
        """The names of the etcd members, by host."""
        hosts = ["cp1", *(name for name in self.testbed.spec.hosts if name.startswith("etcd"))]
        return {host: f"etcd{number}" for number, host in enumerate(hosts, 1)}

    def prepare(self) -> None:
        now = datetime.now(UTC)
        ca = create_ca("etcd-ca", "kubespray", now, 36500)
        files = {"ca.pem": ca.certificate, "ca-key.pem": ca.key}
        for host in self.members:
            addresses = (self.address(host), IPv4Address("127.0.0.1"))
            for kind in ("member", "node"):
                spec = CertificateSpec(
                    f"etcd-{kind}-{host}", (), ("localhost", host), addresses, server=True, client=True
                )
                files[f"{kind}-{host}.pem"], files[f"{kind}-{host}-key.pem"] = issue_certificate(ca, spec, now, 36500)
        for host in self.members:
            self.copy(host, ("etcd", "etcdctl", "etcdutl"), "/usr/local/bin")
            writes = "".join(f"printf %s {quote(pem.decode())} >{name}\n" for name, pem in files.items())
            self.testbed.ssh(host, f"set -e; umask 077; mkdir -p {self.SSL}; cd {self.SSL}\n{writes}{self._etcd(host)}")
        self.testbed.on_all(
            "mkdir /etc/kubernetes/ssl; ln -s /etc/kubernetes/ssl /etc/kubernetes/pki", self.testbed.nodes
        )
        self.write_encryption_key(self.ENCRYPTION)
        self.balance("w1", "127.0.0.1:6443")

    def _etcd(self, host: str) -> str:
        address, own = self.address(host), f"{self.SSL}/member-{host}"
        tls = {"TRUSTED_CA_FILE": f"{self.SSL}/ca.pem", "CERT_FILE": f"{own}.pem", "KEY_FILE": f"{own}-key.pem"}
        variables = {
            "NAME": self.members[host],
            "DATA_DIR": "/var/lib/etcd",
            "ADVERTISE_CLIENT_URLS": f"https://{address}:2379",
            "LISTEN_CLIENT_URLS": f"https://{address}:2379,https://127.0.0.1:2379",
            **dict.fromkeys(("INITIAL_ADVERTISE_PEER_URLS", "LISTEN_PEER_URLS"), f"https://{address}:2380"),
            "INITIAL_CLUSTER": ",".join(
                f"{name}=https://{self.address(one)}:2380" for one, name in self.members.items()
            ),
            **{f"{side}{name}": value for side in ("", "PEER_") for name, value in tls.items()},
            **dict.fromkeys(("CLIENT_CERT_AUTH", "PEER_CLIENT_CERT_AUTH"), "true"),
        }
        environment = " ".join(f"ETCD_{name}={value}" for name, value in variables.items())
        unit = "Type=notify EnvironmentFile=/etc/etcd.env ExecStart=/usr/local/bin/etcd Restart=always RestartSec=10s"
        return (
            f"printf '%s\\n' {environment} >/etc/etcd.env\n"
            f"printf '%s\\n' [Service] {unit} [Install] WantedBy=multi-user.target >/etc/systemd/system/etcd.service\n"
            "systemctl enable --quiet etcd; systemctl start --no-block etcd"
        )

    def settings(self) -> dict[str, Any]:
        external = {
            "endpoints": [f"https://{self.address(host)}:2379" for host in self.members],
            "caFile": f"{self.SSL}/ca.pem",
            "certFile": f"{self.SSL}/node-cp1.pem",
            "keyFile": f"{self.SSL}/node-cp1-key.pem",
        }
        return {
            "certificatesDir": "/etc/kubernetes/ssl",
            "etcd": {"external": external},
            "networking": {"podSubnet": PODS, "serviceSubnet": "10.233.0.0/18"},
            "apiServer": {
                "certSANs": ["localhost", "127.0.0.1"],
                "extraArgs": {"encryption-provider-config": self.ENCRYPTION},
            },
        }

    def kubelet_settings(self) -> dict[str, Any]:
        config = {name: value for name, value in super().kubelet_settings().items() if name != "failCgroupV1"}
        return config | {"clusterDNS": ["10.233.0.3"]}

    def finish(self) -> None:
        local = "sed -i 's|server: .*|server: https://127.0.0.1:6443|' /etc/kubernetes/{admin,kubelet}.conf 2>/dev/null"
        self.testbed.on_all(
            f"{local}; touch /etc/kubernetes/kubelet.env; systemctl restart kubelet", self.testbed.nodes
        )
        service = json.loads(self.testbed.kubectl("-n kube-system get service kube-dns -o json"))
        service["metadata"] = {"name": "coredns", "namespace": "kube-system", "labels": service["metadata"]["labels"]}
        service["spec"] |= {"clusterIP": "10.233.0.3", "clusterIPs": ["10.233.0.3"]}
        script = "kubectl -n kube-system delete service kube-dns; kubectl create -f -"
        self.testbed.ssh("cp1", script, stdin=json.dumps(service))
        # With two nodes, the preferred anti-affinity does not keep both pods off the worker.
        apart = {"labelSelector": {"matchLabels": {"k8s-app": "kube-dns"}}, "topologyKey": "kubernetes.io/hostname"}
        affinity = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}}
        patch = json.dumps({"spec": {"template": {"spec": {"affinity": affinity}}}})
        self.testbed.kubectl(f"-n kube-system patch deployment coredns --patch={quote(patch)}")


def older_apiserver(cache: Path, versions: tuple[str, ...] = (OLDER,)) -> None:
    """Create a cache below `cache` that has conda-forge's apiserver in addition to the files of this machine's."""
    root = cache / "kbootstrap/artifacts"
    root.mkdir(parents=True)
    subprocess.run(["cp", "-al", *(default_cache().root / name for name in ("sha256", "packages")), root], check=True)
    subprocess.run(["cp", "-a", default_cache().root / "index.json", root], check=True)
    for version in versions:
        subprocess.run(["cp", conda_binaries(version) / "kube-apiserver", root / "new"], check=True)
        key = bundled_key("kube-apiserver", version, upstream.ARCH)
        Cache(root).add(key, ArtifactRef("kube-apiserver", version), root / "new", made_from="conda-forge")
