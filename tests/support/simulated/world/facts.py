"""Read facts from a simulated host.

A fact's own script runs, except for the facts here: they need a kernel or perl, or would be slow.
"""

import base64
import re

from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.system.sysctls import SYSCTL_FILE, proc_path
from tests.support.simulated.shell.files import archive
from tests.support.simulated.shell.interpreter import Shell
from tests.support.simulated.shell.programs import joined
from tests.support.simulated.world import network, smoke, systemd
from tests.support.simulated.world.apiserver import providers
from tests.support.simulated.world.trust import kubeconfig

NOT_LISTENING = base64.b64encode(b" 7").decode()
"""curl's exit code, as `KmsFailures` prints it."""


def read(host, facts):
    """The output of the script for some facts of one class."""
    kind = type(facts[0])
    if kind.__name__ == "PathState":
        return _paths(host.disk, [str(fact.path) for fact in facts])
    if model := _MODELS.get(kind.__name__):
        return ("\x1e" * issubclass(kind, CommandFact)).join(model(host, fact) for fact in facts)
    shell = Shell(host)
    shell.variables["SSH_CONNECTION"] = f"198.18.0.1 50000 {host.address} 22"
    shell.script("\n".join((*kind.setup(facts), kind.script(facts))))
    return shell.streams[1].text


def _paths(disk, paths):
    found = [(path, entry) for path in paths if (entry := disk.find(path, follow=False))]
    return archive(found + [(path, target) for path, one in found if one.kind == "l" and (target := disk.find(path))])


def _certificates(host, fact):
    found = ""
    for path, entry in host.disk.items():
        if path.startswith(fact.directories) and path.endswith((".crt", ".pem", ".conf", "kubeconfig")):
            pattern = r"-----BEGIN CERTIFICATE[^ ]* CERTIFICATE-----|(?<=client-certificate-)data: \S+"
            parts = (part.replace(":", "").replace('"', "") for part in re.findall(pattern, entry.data))
            found += joined((f"file {path}", *parts))
    return found


def _listed(host, config, *query):
    try:
        return network.connect(host, kubeconfig(host.disk.text(config))).list(*query)
    except OSError:
        return []


def _flannel(host, fact):
    subnets = re.findall("FLANNEL_SUBNET=(.*)", host.disk.text(str(fact.subnet_file)))
    routes = (f"route {node['spec'].get('podCIDR')}" for node in _listed(host, "/etc/kubernetes/flannel.conf", "nodes"))
    return joined((*(f"subnet {subnet}" for subnet in subnets), *routes))


def _sysctl(host, fact):
    """The kernel has the values of kbootstrap's file, except for forwarding, which pods change."""
    if proc_path(fact.key) == smoke.FORWARDING and host.running("kubelet"):
        return f"{smoke.FORWARDING}:{host.disk.text(smoke.FORWARDING)}"
    values = dict(re.findall(r"^-?(\S+?) ?= ?(.*)", host.disk.text(str(SYSCTL_FILE)), re.MULTILINE))
    return f"{proc_path(fact.key)}:{values.get(fact.key, 0)}\n"


def _vrrp(host, _fact):
    state = "MASTER" if network.held_vips(host) else "BACKUP"
    return f" VRRP Instance = api\n   State = {state}\n" * bool(network.configured_vips(host))


def _kms(host, fact):
    running = providers(host.disk.text("/run/kube-apiserver/encryption.yaml"))
    sockets = fact.sockets or [own["endpoint"].removeprefix("unix://") for kind, own in running if kind == "kms"]
    return joined(f"{NOT_LISTENING} {socket}" for socket in sockets if not host.disk.find(socket))


def _missing_programs(host, fact):
    programs = ((unit, line.split()[0]) for unit in fact.units for line in systemd.setting(host, unit, "ExecStart"))
    return joined(
        f"{unit} {program}" for unit, program in programs if program.startswith("/opt/") and not host.disk.find(program)
    )


_MODELS = {
    "CertificateFiles": _certificates,
    "ClusterDns": lambda _, fact: f"host {fact.service} 0\n",
    "Datagrams": lambda _, fact: " ".join(map(str, ("heard", *fact.peers))),
    "Flannel": _flannel,
    "MissingMounts": lambda *_: "",
    "KmsFailures": _kms,
    "MissingAtStart": _missing_programs,
    "Neighbour": lambda *_: "",
    "PeerPorts": lambda host, fact: joined(
        f"{peer} {network.port_state(host, str(peer.address), peer.port)}" for peer in fact.peers
    ),
    "PodProbes": smoke.probes,
    "ResolvesOutside": lambda *_: "",
    "ShuttingDown": lambda host, _: "stopping\n" if host.is_shutting_down else "running\nv b false\n",
    "SourcesReachable": lambda *_: "yes",
    "SyncLatency": lambda *_: "copied, 0.001 s\n",
    "SysctlValue": _sysctl,
    "VrrpStates": _vrrp,
}
