"""A running cluster's configuration, read from the files that kbootstrap writes."""

import subprocess
from ipaddress import IPv4Address
from pathlib import Path, PurePosixPath

from kbootstrap.components.control_plane.kube_apiserver import FLAGS, kube_apiserver
from kbootstrap.components.endpoint.keepalived import CONFIG, ENDPOINT_VIP, keepalived
from kbootstrap.facts.fact import CommandFact
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.facts.network.vrrp import VirtualAddress
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from tests.support.golden import contexts

BALANCER = contexts.ctx(contexts.TOPOLOGIES["applications"], "lb1")


def write_file(steps: list[Step], path: PurePosixPath, directory: Path) -> PurePosixPath:
    [content] = [step.content for step in steps if isinstance(step, File) and step.path == path]
    (directory / path.name).write_bytes(content)
    return PurePosixPath(directory / path.name)


def read_fact(fact: CommandFact[object]) -> object:
    return fact.value(subprocess.run(["sh", "-c", fact.command], capture_output=True, check=False).stdout)


def test_the_flags_of_a_unit(tmp_path: Path) -> None:
    steps = kube_apiserver(contexts.ctx(contexts.TOPOLOGIES["vip"], "cp1"))
    flags = read_fact(UnitFlags(write_file(steps, FLAGS.path, tmp_path)))
    assert flags["service-cluster-ip-range"] == ("10.96.0.0/16",)
    assert flags["profiling"] == ("false",)
    assert read_fact(UnitFlags(PurePosixPath(tmp_path / "none"))) == {}


def test_only_the_vip_of_the_endpoint_is_read(tmp_path: Path) -> None:
    config = write_file(keepalived(BALANCER), CONFIG, tmp_path)
    assert read_fact(VirtualAddress(config, ENDPOINT_VIP.instance)) == IPv4Address("198.18.0.100")
    assert read_fact(VirtualAddress(config, "kube_second_vip")) == IPv4Address("198.18.0.101")
    assert read_fact(VirtualAddress(config, "kube_third")) is None
    assert read_fact(VirtualAddress(PurePosixPath(tmp_path / "none"), ENDPOINT_VIP.instance)) is None
