"""The real CoreDNS with the generated Corefile, and the policies that keep it on its former port."""

import re
import socket
import subprocess
import tarfile
from contextlib import contextmanager
from pathlib import Path
from typing import get_args

import pytest
import yaml

from kbootstrap.components.cluster.corefile import corefile
from kbootstrap.components.node.markers import DNS_PORT
from kbootstrap.facts.network.dns import dns_query
from kbootstrap.kube.requests import ADMIN_CONF
from kbootstrap.model.sections.dns import Plugin
from kbootstrap.planning.dns_port import dns_port
from tests.support.contracts.cached import program
from tests.support.contracts.loopback_cluster import made
from tests.support.golden import contexts
from tests.support.ssh.server import free_port
from tests.support.waiting import until

LISTENERS = {"health": "", "ready": "", "prometheus": " :9153"}
PAGE = Path(__file__).parents[2] / "docs/how-to/network.md"


def cluster(**dns):
    return contexts.cluster(contexts.TOPOLOGIES["vip"].hosts, {"dns": dns})


@pytest.fixture(scope="module")
def coredns(tmp_path_factory):
    """The binary in the cached image."""
    binary = tmp_path_factory.mktemp("coredns") / "coredns"
    with tarfile.open(program("coredns")) as image:
        for blob in (image.extractfile(one) for one in image if one.size > 2**20):
            with tarfile.open(fileobj=blob) as layer:
                for member in (one for one in layer if one.name.lstrip("./") == "coredns"):
                    binary.write_bytes(layer.extractfile(member).read())
    binary.chmod(0o755)
    return binary


def address(port, name):
    """The last IPv4 address in the answer; None without one."""
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(1)
        client.sendto(dns_query(name), ("127.0.0.1", port))
        try:
            response = client.recv(512)
        except TimeoutError:
            return None
    return socket.inet_ntoa(response[-4:]) if response[7] else None


@contextmanager
def serving(coredns, text, port, name):
    """Run CoreDNS on loopback until it resolves a name."""
    file = coredns.with_name(f"Corefile-{port}")
    file.write_text(re.sub(r"^(\S+ \{)$", r"\1\nbind 127.0.0.1", text, flags=re.MULTILINE))
    with subprocess.Popen([coredns, "-conf", file], stdout=subprocess.DEVNULL) as process:
        try:
            until(lambda: process.poll() is not None or address(port, name), 60)
            assert process.poll() is None
            yield
        finally:
            process.kill()


def answering(coredns, port, answer):
    text = f'.:{port} {{\ntemplate IN A {{\nanswer "{{{{ .Name }}}} 30 IN A {answer}"\n}}\n}}\n'
    return serving(coredns, text, port, "any.example")


def test_the_pages_settings_resolve_as_it_says_on_both_ports(coredns, loopback):
    section = PAGE.read_text().split("\n## DNS\n")[1].split("\n## ")[0]
    records, plugins = (yaml.safe_load(one)["dns"] for one in re.findall(r"```yaml\n(.*?)```", section, re.DOTALL))
    port, former, corp, lab, upstream = (free_port() for _ in range(5))
    del plugins["plugins"]["forward"]
    zones = {"corp.example.com": "192.0.2.1", "lab.corp.example.com": "192.0.2.2"}
    dns = {"records": {**records["records"], "wiki.corp.example.com": "10.0.0.7"}, "stub_zones": zones, **plugins}
    text = corefile(cluster(**dns, upstream_servers=["192.0.2.3"]), with_former_port=True)
    local = {f"192.0.2.{number}": f"127.0.0.1:{one}" for number, one in enumerate((corp, lab, upstream), 1)}
    local |= {f"{name}{port}": f"{name} 127.0.0.1:{free_port()}" for name, port in LISTENERS.items()}
    local |= {":53 ": f":{port} ", ":1053 ": f":{former} ", "pods insecure": f"kubeconfig {loopback.paths[ADMIN_CONF]}"}
    text = re.sub("|".join(map(re.escape, local)), lambda match: local[match[0]], text)
    loopback.kubectl("create namespace shop")
    web = loopback.kubectl("-n shop create service clusterip web --tcp=80 --output=jsonpath={.spec.clusterIP}")
    wanted = {
        "db.example.com": "10.0.0.5",
        "wiki.corp.example.com": "10.0.0.7",
        "a.corp.example.com": "10.1.1.1",
        "a.lab.corp.example.com": "10.2.2.2",
        "example.org": "10.3.3.3",
        "shop.example.com": web,
        "any.apps.example.com": "10.0.0.80",
        "missing.shop.svc.cluster.local": None,
    }
    with (
        answering(coredns, corp, "10.1.1.1"),
        answering(coredns, lab, "10.2.2.2"),
        answering(coredns, upstream, "10.3.3.3"),
        serving(coredns, text, port, "web.shop.svc.cluster.local"),
    ):
        for one in (port, former):
            assert {name: address(one, name) for name in wanted} == wanted
        loopback.kubectl("-n shop create service clusterip missing --tcp=80")
        until(lambda: address(port, "missing.shop.svc.cluster.local"), 4)  # its absence is not cached


def test_coredns_has_every_plugin_that_the_inventory_accepts(coredns):
    assert set(get_args(Plugin)) <= set(subprocess.check_output([coredns, "-plugins"], text=True).split())


def policy(name, *ports):
    return made("NetworkPolicy", f"default/{name}", "networking.k8s.io/v1", spec={"egress": [{"ports": [*ports]}]})


def test_an_older_cluster_moves_to_port_53_once_no_policy_needs_1053(loopback):
    def chosen(api_host=loopback, markers=(), **dns):
        notes = []
        return dns_port(cluster(**dns), markers, api_host, notes.append), " ".join(note.text for note in notes)

    harmless = policy("both", {"port": 1053}, {"port": 53}), policy("named", {"port": "dns"}), policy("any", {})
    loopback.kubectl("apply --filename=-", *harmless)
    assert (chosen(), chosen(api_host=None), chosen(port=1053)) == ((53, ""), (1053, ""), (1053, ""))
    version = {"name": "v2", "served": True, "storage": True}
    version["schema"] = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    names = {"plural": "ciliumclusterwidenetworkpolicies", "kind": "CiliumClusterwideNetworkPolicy"}
    spec = {"group": "cilium.io", "scope": "Cluster", "names": names, "versions": [version]}
    crd = made("CustomResourceDefinition", f"{names['plural']}.cilium.io", "apiextensions.k8s.io/v1", spec=spec)
    loopback.kubectl(
        "apply --filename=-", crd, policy("old", {"port": 1053}), policy("high", {"port": 1024, "endPort": 2000})
    )
    loopback.kubectl("wait --for=condition=Established crd --all")
    rules = {"egress": [{"toPorts": [{"ports": [{"port": "1053"}]}]}, {"toPorts": [{"ports": [{"port": "53"}]}]}]}
    loopback.kubectl("apply --filename=-", made(names["kind"], "all", "cilium.io/v2", spec=rules))
    port, note = chosen()
    assert port == 1053
    assert f"in {names['kind']} all, NetworkPolicy default/high, NetworkPolicy default/old," in note
    assert chosen(port=53) == chosen(markers=(DNS_PORT,)) == (53, "")
