"""The declared units, binaries, ports and certificates agree with the steps of every topology."""

import re
from functools import cache
from pathlib import PurePosixPath

import pytest

from kbootstrap.components.binaries import OPT
from kbootstrap.components.daemons import credentials, issuer
from kbootstrap.components.endpoint.health import NODE_UNIT
from kbootstrap.components.etcd.backup import FAILURE_SERVICE, SERVICE, TIMER
from kbootstrap.components.footprint import ALL_UNITS, expected_units
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.model.reference.ports import listening_ports
from kbootstrap.model.validation.network_checks import check_node_ports, taken_ports
from kbootstrap.operations.restore.steps import STOPPED_UNITS
from kbootstrap.pki import paths
from kbootstrap.steps.certificate import Certificate
from kbootstrap.steps.file import File, Link
from kbootstrap.steps.kubeconfig import Kubeconfig
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit
from kbootstrap.verify import layout
from tests.support.golden import contexts
from tests.support.golden.contexts import SHOWN, TOPOLOGIES, pki, steps

each_host = pytest.mark.parametrize(("topology", "name"), [(key, name) for key in SHOWN for name in SHOWN[key]])

LISTEN = re.compile(r"^[^#\n]*(?:listen|bindaddress|secure-port|health-port|\"Port\").*", re.IGNORECASE | re.MULTILINE)
ADDRESS = re.compile(r"(\d+\.\d+\.\d+\.\d+|(?<=\[)[\da-f:]+)]?:(\d+)|port\"?[=:] ?(\d+)", re.IGNORECASE)
UPSTREAM_DEFAULTS = {10248, 10250, 10257, 10259}
"""Ports that no file needs to name."""


@cache
def host_steps(topology: str, name: str) -> list[Step]:
    return [step for _, of_component in steps(TOPOLOGIES[topology], name) for step in of_component]


def configured_sockets(topology: str, name: str) -> set[tuple[str, int]]:
    """The addresses (empty if unspecified) and ports in the listen settings of the host's files."""
    files = (step for step in host_steps(topology, name) if isinstance(step, File))
    lines = (
        line
        for file in files
        if file.path.is_relative_to("/etc") or file.path.is_relative_to("/var/lib")
        for line in LISTEN.findall(file.content.decode())
    )
    return {(address, int(port or alone)) for line in lines for address, port, alone in ADDRESS.findall(line)}


@each_host
def test_units_are_declared(topology: str, name: str) -> None:
    cluster, found = TOPOLOGIES[topology], host_steps(topology, name)
    installed, expected = {s.name for s in found if isinstance(s, Unit)}, {*expected_units(cluster, cluster.host(name))}
    assert expected - {NODE_UNIT} <= installed <= expected
    assert {step.path.name for step in found if isinstance(step, File) and step.path.parent == UNIT_DIRECTORY} <= {
        *ALL_UNITS
    }


@each_host
def test_binaries_are_declared(topology: str, name: str) -> None:
    cluster = TOPOLOGIES[topology]
    links = (step.path for step in host_steps(topology, name) if isinstance(step, Link))
    used = {path.parent.name for path in links if path.parent.parent == OPT}
    assert used == set(layout.binaries(cluster, cluster.host(name)))


@each_host
def test_ports_are_declared_and_verify_expects_their_addresses(topology: str, name: str) -> None:
    cluster, sockets = TOPOLOGIES[topology], configured_sockets(topology, name)
    declared = {port.number for port in listening_ports(cluster, cluster.host(name))}
    assert {number for _, number in sockets} - UPSTREAM_DEFAULTS == declared - UPSTREAM_DEFAULTS
    for port in layout.ports(cluster, cluster.host(name)):
        bound = {address.replace("0.0.0.0", layout.ANYWHERE) for address, number in sockets if number == port.number}
        if bound and "" not in bound:
            assert bound == port.addresses, port


@each_host
def test_certificates_are_declared_and_verify_expects_their_subjects(topology: str, name: str) -> None:
    cluster = TOPOLOGIES[topology]
    host = cluster.host(name)
    cas = {
        paths.CA_CERTIFICATE: pki().kubernetes,
        paths.ETCD_CA_CERTIFICATE: pki().etcd,
        paths.FRONT_PROXY_CA_CERTIFICATE: pki().front_proxy,
    }
    issued = {
        step.cert_path if isinstance(step, Certificate) else step.path: step
        for step in host_steps(topology, name)
        if isinstance(step, Certificate | Kubeconfig)
    }
    assert issued.keys() == credentials(cluster, host) - cas.keys()
    assert all(step.ca == cas[issuer(path)] for path, step in issued.items())
    expected = (*layout.certificates(cluster, host), *layout.kubeconfigs(cluster, host))
    assert {PurePosixPath(file.path): (file.common_name, file.server, file.client) for file in expected} == {
        path: (step.spec.common_name, step.spec.server, step.spec.client) for path, step in issued.items()
    }


def test_reset_removes_every_released_unit() -> None:
    released = """etcd kube-apiserver kube-controller-manager kube-scheduler containerd kubelet kube-proxy flanneld
        kube-router kube-endpoint-nginx kube-endpoint-watch kube-endpoint-keepalived kube-endpoint-address
        kube-edge-nginx kube-registry kube-registry-nginx kube-registry-copies kube-registry-room etcd-backup
        etcd-backup-failed vmagent node-exporter kbootstrap-metrics journal-upload"""
    assert {"etcd-backup.timer", *(f"{name}.service" for name in released.split())} <= {*ALL_UNITS}


def test_restore_stops_the_api_clients_and_backups() -> None:
    clients = "kube-apiserver kube-controller-manager kube-scheduler kubelet kube-proxy flanneld kube-router"
    services = {
        f"{name}.service" for name in (*clients.split(), "etcd-backup-changes", "volume-backup", "etcd-snapshot")
    }
    assert {*STOPPED_UNITS} == {
        TIMER,
        SERVICE,
        FAILURE_SERVICE,
        "volume-backup.timer",
        "etcd-snapshot.timer",
        *services,
    }


def test_validation_knows_the_ports_of_optional_daemons() -> None:
    assert taken_ports(TOPOLOGIES["addons"]).keys() >= {2381, 6444, 10248, 19100, 20244}
    assert 20244 not in taken_ports(TOPOLOGIES["vip"])
    assert 22000 in taken_ports(TOPOLOGIES["load-balancers"])


def test_an_optional_port_among_the_node_ports_is_only_a_warning() -> None:
    settings = {"network": {"node_ports": "10259-32767"}, "addons": {"network-policies": {}}}
    found = check_node_ports(contexts.cluster(TOPOLOGIES["local"].hosts, settings))
    assert [(finding.message.split()[-1], finding.warning) for finding in found] == [
        ("kube-scheduler", False),
        ("kube-router", True),
    ]
