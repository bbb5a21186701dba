"""A simulated kubeadm cluster of cp1 and w1, with the files and objects that were recorded from a real one."""

import re
from functools import cache
from pathlib import Path
from tempfile import mkdtemp

import yaml

from kbootstrap.operations.adoption.discover import to_yaml
from tests.support.kubeadm_recording import CP1, Recorded
from tests.support.simulated.boundaries import workspace
from tests.support.simulated.clusters import KEY, KEY_FILE, OLD, add_application, address, bare, running
from tests.support.simulated.world.apiserver import merged, plural
from tests.support.simulated.world.controllers import IMAGES, MANIFESTS
from tests.support.simulated.world.host import binary

HOSTS = ("cp1", "w1")
_UNITS = "/usr/lib/systemd/system"
_ETCD_PKI = "/etc/kubernetes/pki/etcd"
_BINARIES = {
    "/usr/bin": {"kubelet": OLD, "kubectl": OLD, "containerd": "2.3.7", "ctr": "2.3.7", "runc": "1.5.4"},
    IMAGES: dict.fromkeys(("etcd", "etcdctl", "etcdutl"), "3.6.18")
    | dict.fromkeys(("kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"), OLD),
}
_DNS_POD = {
    "metadata": {"labels": {"k8s-app": "kube-dns"}},
    "spec": {"containers": [], "tolerations": [], "volumes": [{"configMap": {"name": "coredns"}}]},
}
_UNRECORDED = {
    "Deployment/coredns": {"spec": {"template": _DNS_POD}},
    "Service/kube-dns": {"metadata": _DNS_POD["metadata"], "spec": {"clusterIPs": ["10.96.0.10"]}},
    "EndpointSlice/kube-dns": {
        "metadata": {"labels": {"k8s-app": "kube-dns", "kubernetes.io/service-name": "kube-dns"}},
        "addressType": "IPv4",
        "ports": [{"port": 53, "protocol": "UDP"}],
        "endpoints": [{"addresses": ["10.250.0.2"], "conditions": {"ready": True}}],
    },
    "DaemonSet/kube-proxy": {
        "spec": {"template": {"spec": {"containers": []}}},
        "status": {"desiredNumberScheduled": 2, "numberReady": 2},
    },
}


def kubeadm():
    """A healthy cluster with the application of `running`, and with the rehearsed backup that `adopt` requires."""
    return _kubeadm().copy()


def _relocated(text):
    return text.replace("198.18.193.101", address("cp1")).replace("198.18.193.", "198.18.0.").replace("1.36.4", OLD)


@cache
def _kubeadm():
    return _create(bare(HOSTS), Recorded(), CP1)


def _create(simulation, recorded, etcd):
    donor = running(HOSTS)
    simulation.world.now = donor.world.now
    for name in HOSTS:
        _copy_credentials(donor[name], simulation[name])
        _install(simulation[name], {section: _relocated(text) for section, text in recorded.sections[name].items()})
    for key, item in merged(recorded.named, _UNRECORDED).items():
        kind, name = key.split("/")
        simulation.api.patch(plural(kind), "kube-system", name, yaml.safe_load(_relocated(yaml.safe_dump(item))))
    backup = {"backup": {"recipients": [str(KEY.to_public())]}}
    simulation.inventory = _relocated(to_yaml(recorded.inventory([etcd]) | backup))
    simulation.inventory = simulation.inventory.replace(f"etcd-{etcd.replace('.', '-')}", "e3")
    add_application(simulation)
    keys = ""
    if etcd != CP1:
        simulation["cp1"].disk.remove(f"{_ETCD_PKI}/ca.key")
        directory = Path(mkdtemp(dir=workspace()))
        simulation.ok(f"backup export-keys --output {directory}")
        keys = f"--keys {next(directory.glob('*.age'))}"
    simulation.ok(f"backup rehearse --identity {KEY_FILE} {keys}")
    return simulation


def with_external_etcd(*, as_unit):
    """The same cluster with its member, and the key of etcd's CA, on e3: as in kubeadm's guide, or as a unit."""
    simulation = bare(HOSTS)
    recorded, donor, url = Recorded(), running(HOSTS), f"https://{address('e3')}:2379"
    simulation.world.now = donor.world.now
    simulation.world.add_host("e3", address("e3"))
    member, pki = simulation["e3"], "/etc/etcd/pki" if as_unit else _ETCD_PKI
    recorded.edit("cp1", "pod/kube-apiserver.yaml", "https://127.0.0.1:2379", url)
    pod = recorded.sections["cp1"].pop("pod/etcd.yaml").replace(CP1, member.address).replace("cp1", "infra0")
    pod = pod.replace("https://127.0.0.1:2379,", "").replace(_ETCD_PKI, pki)
    for name in donor["cp1"].disk.names(_ETCD_PKI):
        member.disk.put(f"{pki}/{name}", donor["cp1"].disk.text(f"{_ETCD_PKI}/{name}"), mode=0o600)
    _install_binaries(member)
    if as_unit:
        command = " ".join(yaml.safe_load(pod)["spec"]["containers"][0]["command"])
        member.disk.put("/etc/systemd/system/etcd.service", f"ExecStart={IMAGES}/{command}\n")
    else:
        member.disk.put(f"{MANIFESTS}/etcd.yaml", pod)
        member.disk.put(f"{_UNITS}/kubelet.service", "")
        drop_in = "/etc/systemd/system/kubelet.service.d/20-etcd-service-manager.conf"
        member.disk.put(drop_in, "ExecStart=\nExecStart=/usr/bin/kubelet --kubeconfig=/dev/null\n")
    member.sh(f"systemctl enable --now {'etcd' if as_unit else 'kubelet'}")
    return _create(simulation, recorded, member.address)


def _copy_credentials(donor, host):
    """kbootstrap keeps its keys and kubeconfigs where kubeadm does."""
    patterns = (
        "pki/*.[ckp]??",
        "pki/etcd/*",
        "admin.conf",
        "kubelet.conf",
        "controller-manager.conf",
        "scheduler.conf",
    )
    for path in (path for pattern in patterns for path in donor.disk.glob(f"/etc/kubernetes/{pattern}")):
        text = re.sub(r"https://[\d.]+", f"https://{address('cp1')}", donor.disk.text(path))
        host.disk.put(path, text.replace('"production"', "kubernetes"), mode=0o600)


def _install(host, sections):
    files = {
        "/etc/containerd/config.toml": sections["containerd-config"],
        "/etc/cni/net.d/10-bridge.conflist": "{}",
        "/etc/pods-resolv.conf": host.disk.text("/etc/resolv.conf"),
        "/var/lib/kubelet/config.yaml": sections["kubelet-config"],
        "/var/lib/kubelet/kubeadm-flags.env": "",
        f"{_UNITS}/containerd.service": "ExecStart=/usr/bin/containerd\n",
        f"{_UNITS}/kubelet.service": "",
        f"{_UNITS}/kubelet.service.d/10-kubeadm.conf": "ExecStart=\nExecStart="
        + sections["kubelet"].replace("\0", " "),
        **{f"{MANIFESTS}/{name[4:]}": text for name, text in sections.items() if name.startswith("pod/")},
    }
    for path, text in files.items():
        host.disk.put(path, text)
    _install_binaries(host)
    host.sh("systemctl enable --now containerd kubelet")


def _install_binaries(host):
    for directory, versions in _BINARIES.items():
        for name, version in versions.items():
            host.disk.put(f"{directory}/{name}", binary(name, version), mode=0o755)
