"""A local control plane with replaceable apiservers, for testing how `up` changes the Service CIDR."""

import json
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from pathlib import Path

from kbootstrap.artifacts.obtain import get_artifacts
from kbootstrap.artifacts.source import SourceSettings
from kbootstrap.artifacts.store.cache import default_cache
from kbootstrap.backups.serving.apiserver import USER, is_ready
from kbootstrap.backups.serving.scratch import LOOPBACK, free_ports, wait_until_ready
from kbootstrap.components.binaries import KUBECTL
from kbootstrap.components.cluster.service_cidrs import service_cidrs
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.kubernetes.service_cidrs import ServiceCidrs, ServiceCidrState
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.planning.transitions.services import stranded_services
from tests.support.e2e.small_cluster import SmallCluster, small_cluster
from tests.support.e2e.versions import lab_release
from tests.support.golden import contexts

OLD, NEW = "10.0.0.0/24", "10.97.0.0/16"
"""Service CIDRs; the first is the apiserver's default."""


@dataclass(slots=True)
class Trial:
    """The control plane, and the binaries that run against it."""

    cluster: SmallCluster
    kubectl: Path
    controller_manager: Path
    kube_proxy: Path
    kubeconfig: Path = field(init=False)

    def __post_init__(self) -> None:
        self.speak_to(self.cluster.api.access.port)

    def speak_to(self, port: int) -> None:
        """Point kubectl and the controller-manager at this port."""
        pki = self.cluster.maker.pki
        certificate, key = issue_certificate(pki.kubernetes, USER, datetime.now(UTC), 1)
        text = kubeconfig_text(
            server_url=f"https://{LOOPBACK}:{port}",
            cluster_name="small",
            user="admin",
            ca=pki.kubernetes.certificate,
            certificate=certificate,
            key=key,
        )
        self.kubeconfig = self.cluster.scratch.write(f"{port}.conf", text.encode())

    def ask(self, *words: str, stdin: str = "") -> str:
        """Run kubectl and return its output."""
        command = [str(self.kubectl), f"--kubeconfig={self.kubeconfig}", *words]
        return subprocess.run(command, input=stdin, check=True, capture_output=True, text=True).stdout

    def second_apiserver(self, range_: str) -> None:
        """Start a second apiserver and point kubectl at it."""
        running = self.cluster.scratch._running["kube-apiserver"].args
        (port,) = free_ports(1)
        same = [word for word in running[5:] if not word.startswith("--secure-port")]
        self.cluster.scratch.start("second", (*same, f"--secure-port={port}", f"--service-cluster-ip-range={range_}"))
        second = replace(self.cluster.api, access=replace(self.cluster.api.access, port=port))
        wait_until_ready(self.cluster.scratch, "second", lambda: is_ready(second), seconds=240)
        self.speak_to(port)

    def without_the_first(self) -> None:
        """Keep only the second apiserver, with controllers that use it."""
        self.cluster.scratch._running["kube-apiserver"].kill()
        self.controllers()

    def controllers(self) -> None:
        """Start the Service CIDR and endpoint controllers."""
        (port,) = free_ports(1)
        same = [f"--{name}={self.kubeconfig}" for name in ("kubeconfig", "authentication-kubeconfig")]
        same += [f"--authorization-kubeconfig={self.kubeconfig}", f"--bind-address={LOOPBACK}", f"--secure-port={port}"]
        chosen = "--controllers=service-cidr-controller,endpoints-controller,endpointslice-controller"
        self.cluster.scratch.start("controllers", (self.controller_manager, *same, chosen, "--leader-elect=false"))

    def proxy(self, node: str, mode: str) -> None:
        """Start kube-proxy in this mode, without affecting this machine's network."""
        config = {
            "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
            "kind": "KubeProxyConfiguration",
            "clientConnection": {"kubeconfig": str(self.kubeconfig)},
            "hostnameOverride": node,
            "mode": mode,
            "conntrack": {"maxPerCore": 0, "min": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"},
            "healthzBindAddress": f"{LOOPBACK}:10256",
            "metricsBindAddress": f"{LOOPBACK}:10249",
        }
        file = self.cluster.scratch.write("proxy.yaml", json.dumps(config).encode())
        self.cluster.scratch.start("kube-proxy", (self.kube_proxy, f"--config={file}"))

    def known(self) -> ServiceCidrs:
        """Read the fact with the script that hosts run."""
        ca = self.cluster.scratch.write("trial-ca.crt", self.cluster.maker.pki.kubernetes.certificate)
        fact = ServiceCidrState(with_owners=True)
        script = "\n".join((*fact.setup([fact]), fact.script([fact])))
        found = Facts(fact.parse([fact], self.run(script, (str(CA_CERTIFICATE), str(ca)))))[fact]
        assert found is not None
        return found

    def up(self, network: dict[str, object]) -> str:
        """Run and return the pending changes for the first control-plane host."""
        wanted = contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"network": network})
        facts = Facts({ServiceCidrState(): self.known()})
        assert list(stranded_services(wanted, facts)) == []
        place = contexts.ctx(wanted, "cp1")
        place.facts._values.update(facts._values)
        script = "".join(step.script for step in service_cidrs(place))
        self.run(script)
        return script

    def run(self, script: str, *more: tuple[str, str]) -> bytes:
        for on_host, local in (
            (str(KUBECTL.path()), str(self.kubectl)),
            (str(ADMIN_CONF), str(self.kubeconfig)),
            *more,
        ):
            script = script.replace(on_host, local)
        script = script.replace("/var/cache/kbootstrap", str(self.cluster.scratch.directory))
        done = subprocess.run(["sh", "-eu"], input=script.encode(), check=False, capture_output=True, timeout=300)
        assert done.returncode == 0, done.stderr.decode()
        return done.stdout

    def services(self) -> dict[str, list[str]]:
        """The addresses of each Service, its own first."""
        found = json.loads(self.ask("get", "services", "--all-namespaces", "--output=json"))["items"]
        return {
            item["metadata"]["name"]: [item["spec"]["clusterIP"], *item["spec"].get("externalIPs", ())]
            for item in found
        }


@contextmanager
def trial_of(directory: Path) -> Iterator[Trial]:
    """Start a control plane whose apiserver uses the old Service CIDR."""
    release = lab_release()
    wanted = [release.ref(name) for name in ("kubectl", "kube-controller-manager", "kube-proxy")]
    found = get_artifacts(wanted, SourceSettings(), default_cache())
    with small_cluster(directory) as cluster:
        yield Trial(cluster, *(found[ref].path for ref in wanted))
