"""What `preflight` finds out about the user's modules and files, and flannel's settings."""

from pathlib import Path
from typing import Any

import pytest

from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Fact
from kbootstrap.facts.network.ports import Listener, Listeners
from kbootstrap.health.preflight.checks import preflight_findings
from kbootstrap.health.preflight.machine import _is_available, _module_guard
from kbootstrap.health.preflight.software import (
    IN_CONTAINER,
    MANIFESTS,
    RUNS_STATIC_PODS,
    _is_installed,
    can_be_written,
)
from kbootstrap.model.sections.settings import Settings
from tests.support.local_host import read_here
from tests.support.preflight_facts import cluster, host_facts

NO_RBD: dict[Fact[Any], object] = {_is_available("rbd"): False}
NO_PACKAGES: dict[Fact[Any], object] = {InstalledPackages(): {}}
WIREGUARD = {"flannel": {"backend": "wireguard"}}
OWN_POD = {"host": {"files": {"/etc/kubernetes/manifests/a.yaml": {"content": ""}}}}
CRUN = {"containerd": {"runtimes": {"crun": {"binary": "/usr/bin/crun"}}}}
NO_CRUN: dict[Fact[Any], object] = {_is_installed(Settings.model_validate(CRUN).containerd.runtimes["crun"]): False}
TUNNEL = Listener(protocol="udp", address="0.0.0.0", port=51820, process="", pid=0, unit="")


@pytest.mark.parametrize(
    ("settings", "changed", "wanted"),
    [
        ({"host": {"modules": ["rbd"]}}, {}, []),
        ({"host": {"modules": ["rbd"]}}, NO_RBD, ["system-kernel-module!"]),
        ({"host": {"modules": ["rbd"]}}, NO_RBD | {IN_CONTAINER: True}, ["system-kernel-module"]),
        ({"host": {"modules": ["rbd"], "packages": ["extra"]}}, NO_RBD | NO_PACKAGES, ["system-kernel-module"]),
        ({"host": {"modules": ["rbd"], "packages": ["extra"]}}, NO_RBD, ["system-kernel-module!"]),
        (CRUN, NO_CRUN, ["services-runtime!"]),
        (CRUN | {"host": {"packages": ["crun"]}}, NO_CRUN | NO_PACKAGES, ["services-runtime"]),
        (CRUN | {"host": {"files": {"/usr/bin/crun": "crun"}}}, NO_CRUN, []),
        (OWN_POD, {can_be_written("/etc/kubernetes/manifests/a.yaml"): False}, ["services-host-file!"]),
        ({}, {MANIFESTS: ("a.yaml",), RUNS_STATIC_PODS: False}, ["services-static-pods"]),
        ({}, {MANIFESTS: ("a.yaml",)}, []),
        (OWN_POD, {MANIFESTS: ("a.yaml",), RUNS_STATIC_PODS: False}, []),
        ({"flannel": {"mtu": 1500}}, {}, []),
        ({"flannel": {"mtu": 1501}}, {}, ["network-mtu!"]),
        (WIREGUARD, {}, []),
        (WIREGUARD, {_module_guard("wireguard"): False}, ["system-kernel-module!"]),
        (WIREGUARD, {Listeners(): (TUNNEL,)}, ["services-port-taken!"]),
    ],
)
def test_findings(settings: dict[str, Any], changed: dict[Fact[Any], object], wanted: list[str]) -> None:
    """`!` marks a finding that stops `up`."""
    of = cluster(Settings.model_validate(settings))
    found = preflight_findings(of, {"w1": host_facts(of, "w1", changed)})
    assert [f"{one.code}{'!' if one.fatal else ''}" for one in found] == wanted


def test_a_file_cannot_replace_a_directory_or_be_below_a_file(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    facts = [can_be_written(f"{tmp_path}{name}") for name in ("/file", "/new/deep/file", "", "/file/below")]
    assert [read_here(*facts)[fact] for fact in facts] == [True, True, False, False]
