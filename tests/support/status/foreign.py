"""The status of a kubeadm cluster."""

from ipaddress import IPv4Address
from pathlib import PurePosixPath

from kbootstrap.facts.kubernetes.dns import DnsPods, LabeledDns
from kbootstrap.facts.kubernetes.nodes import Replicas
from kbootstrap.facts.network.dns import ClusterDns, DnsResponse, SystemSandboxes
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.health.status.foreign import Addresses, NetworkDaemonSets
from kbootstrap.health.status.status import build_full_status
from kbootstrap.hosts.gather import ReadFailure
from kbootstrap.layouts.daemon_config import ConfiguredDaemon, DaemonConfig
from kbootstrap.layouts.kubeadm import ClusterKey, DaemonProcess
from kbootstrap.model.sections.settings import Endpoint, Settings
from kbootstrap.pki.encryption import ensure_key
from tests.support.preflight_facts import cluster
from tests.support.status.basic import NOW, RUNNING, good
from tests.support.status.runtime import gathered

CLUSTER = cluster(Settings(endpoint=Endpoint(address="api.example.com"), managed_by="kubeadm"))
DNS = (IPv4Address("10.233.0.3"), DnsPods(1053, (("10.233.64.2", "cp1"),)))
ETCD_FLAGS = {"data-dir": "/data", "key-file": "/key", "listen-client-urls": "https://0.0.0.0:2379"}
DAEMON = DaemonConfig(ETCD_FLAGS, "3.5.21", paths={name: PurePosixPath(value) for name, value in ETCD_FLAGS.items()})
HEALTHY = {
    ConfiguredDaemon: DAEMON,
    DaemonProcess: RUNNING,
    Succeeds: False,
    NetworkDaemonSets: {"kube-system/kube-proxy": Replicas(4, 4)},
    ClusterKey: ensure_key().content,
    Addresses: frozenset({"192.0.2.200"}),
    LabeledDns: DNS,
    SystemSandboxes: (),
    ClusterDns: (DnsResponse("host", "10.233.0.3", None, 0),),
}


def status(changed, of=CLUSTER, unreachable=(), **by_host):
    values = {host.name: HEALTHY | changed | by_host.get(host.name, {}) for host in of.hosts}

    def value_of(host, fact):
        return values[host.name][type(fact)] if type(fact) in values[host.name] else good(host, fact)

    single = {
        name: {one: value for one, value in own.items() if not isinstance(one, type)} for name, own in values.items()
    }
    seen = gathered(of, value_of, single, unreachable)
    return build_full_status(of, seen, dict.fromkeys(unreachable, ReadFailure("no route", "look")), NOW)
