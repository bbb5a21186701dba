from collections.abc import Callable
from dataclasses import replace
from ipaddress import IPv4Address
from pathlib import PurePosixPath

import pytest

from kbootstrap.components.certificates import nearest_api
from kbootstrap.components.cluster.admin import admin
from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.control_plane.kube_apiserver import kube_apiserver, serving_spec
from kbootstrap.components.control_plane.kube_controller_manager import kube_controller_manager
from kbootstrap.components.control_plane.kube_scheduler import kube_scheduler
from kbootstrap.components.control_plane.pki import key_files
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.endpoint import keepalived
from kbootstrap.components.endpoint.nginx import CONFIG, UNIT, nginx
from kbootstrap.components.node.markers import MARKERS
from kbootstrap.components.service import unit_path
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.sections.load_balancer import router_id
from kbootstrap.steps.file import Absent, File
from kbootstrap.steps.kubeconfig import Kubeconfig
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit, UnitAbsent
from tests.support.golden.contexts import TOPOLOGIES, ctx, identity, slowed
from tests.support.local_host import shell

VIP = TOPOLOGIES["vip"]
LOCAL = TOPOLOGIES["local"]
EXTERNAL_ENDPOINT = TOPOLOGIES["external-endpoint"]
EXTERNAL_ETCD = TOPOLOGIES["external-etcd"]
SINGLE = TOPOLOGIES["single"]


def text(steps: list[Step], name: str) -> str:
    return next(step.content.decode() for step in steps if isinstance(step, File) and step.path.name == name)


def unit(steps: list[Step]) -> Unit:
    return next(step for step in steps if isinstance(step, Unit))


def test_an_apiserver_uses_the_local_member_or_else_all() -> None:
    assert etcd.servers_for(VIP, VIP.host("cp2")) == "https://127.0.0.1:2379"
    assert etcd.servers_for(EXTERNAL_ETCD, EXTERNAL_ETCD.host("cp1")).count("https://198.18.0.8") == 3


@pytest.mark.parametrize(("scale", "timeout"), [(0.5, "1500ms"), (1.0, "1500ms"), (8.0, "12000ms")])
def test_an_apiserver_of_a_slow_host_waits_longer_for_etcd(scale: float, timeout: str) -> None:
    content = text(kube_apiserver(ctx(slowed(VIP, scale), "cp1")), "kube-apiserver.service")
    assert f"--etcd-readycheck-timeout={timeout}" in content
    assert f"--etcd-healthcheck-timeout={timeout}" in content


@pytest.mark.parametrize(
    ("version", "has", "lacks"),
    [
        ("3.5.33", "--experimental-compact-hash-check-enabled=true --experimental-initial", "--feature-gates"),
        ("3.6.16", "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true --corrupt", "--experimental"),
        ("3.7.1", "--feature-gates=InitialCorruptCheck=true,CompactHashCheck=true --corrupt", "--experimental"),
    ],
)
def test_etcd_gets_the_flags_of_its_version(version: str, has: str, lacks: str) -> None:
    usual = ctx(VIP, "cp1")
    content = text(
        etcd.etcd(replace(usual, release=replace(usual.release, versions={**usual.release.versions, "etcd": version}))),
        "etcd.service",
    )
    flags = " ".join(line.strip(" \\") for line in content.splitlines())
    assert all(part.split("=")[0] in flags for part in has.split())
    assert lacks not in flags


def test_all_members_of_a_new_cluster_are_named_at_once() -> None:
    content = text(etcd.etcd(ctx(TOPOLOGIES["five-etcd"], "cp3")), "initial-cluster.env")
    assert content.count(":2380") == 5
    assert "ETCD_INITIAL_CLUSTER_STATE=new" in content


def test_a_member_that_joins_later_restarts_no_other() -> None:
    assert etcd.INITIAL_CLUSTER not in unit(etcd.etcd(ctx(VIP, "cp1"))).inputs


def test_a_member_is_not_waited_for() -> None:
    assert not unit(etcd.etcd(ctx(VIP, "cp1"))).wait


@pytest.mark.parametrize(
    ("marker", "data", "ok"), [(False, False, True), (True, True, True), (False, True, True), (True, False, False)]
)
def test_a_member_that_lost_its_data_does_not_start(
    marker: bool, data: bool, ok: bool, tmp_path_factory: pytest.TempPathFactory
) -> None:
    directory = tmp_path_factory.mktemp("etcd")
    guard = text(etcd.etcd(ctx(VIP, "cp1")), "etcd-guard")
    guard = guard.replace(str(etcd.MEMBER_MARKER), f"{directory}/marker").replace(str(etcd.DATA), str(directory))
    if marker:
        (directory / "marker").touch()
    if data:
        (directory / "member").mkdir()
    result = shell(guard)
    assert result.ok == ok
    assert ok or "`kbootstrap node replace cp1`" in result.errors


def test_the_certificate_has_every_name_that_clients_use() -> None:
    spec = serving_spec(ctx(VIP, "cp1"))
    assert {"kubernetes.default.svc.cluster.local", "cp1", "localhost"} <= set(spec.names)
    wanted = {"198.18.0.11", "198.18.0.100", "127.0.0.1", "10.96.0.1"}
    assert {IPv4Address(address) for address in wanted} == set(spec.addresses)
    single = serving_spec(ctx(SINGLE, "solo"))
    assert "solo.example" in single.names
    assert IPv4Address("10.1.2.3") in single.addresses
    assert "api.example" in serving_spec(ctx(EXTERNAL_ENDPOINT, "cp1")).names


def test_the_audit_log_can_be_disabled() -> None:
    steps = kube_apiserver(ctx(SINGLE, "solo"))
    assert "audit" not in text(steps, "kube-apiserver.service").replace("kubernetes/audit", "")
    assert [step for step in steps if isinstance(step, Absent)]


def test_a_single_apiserver_sends_no_goaway() -> None:
    assert "--goaway-chance=0\n" in text(kube_apiserver(ctx(SINGLE, "solo")), "kube-apiserver.service")


def test_stopping_takes_longer_than_the_shutdown_delay() -> None:
    content = text(kube_apiserver(ctx(VIP, "cp1")), "kube-apiserver.service")
    assert "--shutdown-delay-duration=10s" in content
    assert "TimeoutStopSec=70" in content


def test_keys_are_private_and_only_on_control_plane_hosts() -> None:
    def private(of: Cluster, name: str) -> dict[str, int]:
        files = [step for step in key_files(ctx(of, name)) if isinstance(step, File)]
        return {str(file.path): file.mode for file in files if b"PRIVATE KEY" in file.content}

    assert set(private(VIP, "cp1").values()) == {0o600}
    assert {PurePosixPath(path).name for path in private(VIP, "cp1")} == {"ca.key", "front-proxy-ca.key", "sa.key"}
    assert not private(VIP, "w1")
    assert not private(EXTERNAL_ETCD, "etcd1")


def test_the_first_plan_does_not_depend_on_generated_keys() -> None:
    files = [step for step in key_files(ctx(VIP, "cp1")) if isinstance(step, File)]
    assert all(step.secret for step in files if step not in MARKERS)


def test_the_proxy_listens_where_it_should() -> None:
    assert "listen 198.18.0.100:6443" in text(nginx(ctx(VIP, "cp1")), CONFIG.name)
    assert "198.18.0.100" not in text(nginx(ctx(LOCAL, "w1")), CONFIG.name)
    assert nginx(ctx(VIP, "w1")) == []
    assert nginx(ctx(EXTERNAL_ENDPOINT, "cp1")) == []


def test_a_changed_proxy_is_reloaded() -> None:
    assert unit(nginx(ctx(VIP, "cp1"))).on_change == "reload"


def test_the_proxy_starts_without_the_watcher_and_from_any_half_written_state() -> None:
    steps = nginx(ctx(VIP, "cp1"))
    assert f'ExecStartPre=/bin/sh -c "{endpoint.WRITE_FULL_LIST}"' in text(steps, UNIT)
    written = [step.path for step in steps if isinstance(step, File)]
    assert written.index(endpoint.SCRIPT) < written.index(unit_path(UNIT)) < written.index(CONFIG)


def test_a_new_apiserver_reloads_the_proxy_and_restarts_the_watcher() -> None:
    units = [step for step in nginx(ctx(VIP, "cp1")) if isinstance(step, Unit)]
    assert [(step.name, step.on_change) for step in units] == [(UNIT, "reload"), (endpoint.UNIT, "restart")]
    assert all(endpoint.SERVERS in step.inputs for step in units)


@pytest.mark.parametrize(
    ("topology", "name", "server"),
    [
        ("vip", "cp1", "127.0.0.1:6443"),
        ("vip", "w1", "198.18.0.100:6443"),
        ("local", "w1", "127.0.0.1:6443"),
        ("external-endpoint", "w1", "api.example:6443"),
    ],
)
def test_node_daemons_use_the_nearest_api_endpoint(topology: str, name: str, server: str) -> None:
    assert nearest_api(ctx(TOPOLOGIES[topology], name)) == server


def server(steps: list[Step]) -> str:
    return next(step.server_url for step in steps if isinstance(step, Kubeconfig))


def test_the_admin_kubeconfig_uses_the_local_proxy_if_any() -> None:
    assert server(admin(ctx(VIP, "cp1"))) == "https://127.0.0.1:6443"
    assert server(admin(ctx(EXTERNAL_ENDPOINT, "cp1"))) == "https://198.18.0.11:6443"


@pytest.mark.parametrize("component", [kube_controller_manager, kube_scheduler])
@pytest.mark.parametrize("topology", ["vip", "local", "external-endpoint", "load-balancers"])
def test_the_controller_manager_reaches_the_api_like_the_nodes(
    component: Callable[[HostContext], list[Step]], topology: str
) -> None:
    place = ctx(TOPOLOGIES[topology], "cp1")
    node = ctx(place.cluster, place.cluster.nodes[-1].name) if component is kube_controller_manager else place
    assert server(component(place)) == f"https://{nearest_api(node)}"


def test_priorities_and_peers_differ_from_host_to_host() -> None:
    first, second = (text(keepalived.keepalived(ctx(VIP, name)), "keepalived.conf") for name in ("cp1", "cp2"))
    assert "priority 254" in first
    assert "priority 244" in second
    assert "$INTERFACE=eth0" in first
    assert "unicast_src_ip 198.18.0.12" in second
    assert "    198.18.0.11\n    198.18.0.13\n" in second


def test_the_router_id_comes_from_the_vip_unless_it_is_given() -> None:
    assert router_id(IPv4Address("10.0.0.7")) == 7
    assert router_id(IPv4Address("10.0.1.0")) == 255
    given = text(keepalived.keepalived(ctx(TOPOLOGIES["five-etcd"], "cp1")), "keepalived.conf")
    assert "virtual_router_id 7" in given
    assert "/32 dev bond0" in given


def test_only_control_plane_hosts_hold_the_vip() -> None:
    assert keepalived.keepalived(ctx(VIP, "w1")) == [UnitAbsent(keepalived.UNIT)]
    assert keepalived.keepalived(ctx(LOCAL, "cp1")) == []


def test_an_address_that_the_host_does_not_have_is_an_error_with_a_hint() -> None:
    place = ctx(VIP, "cp1")
    elsewhere = identity(VIP.host("cp2"))
    lost = type(place)(
        place.cluster,
        place.host,
        Facts({Identity(): elsewhere}),
        place.release,
        place.artifacts,
        place.pki,
        place.now,
    )
    with pytest.raises(PreflightFailed, match=r"no interface of cp1 has the address 198\.18\.0\.11") as caught:
        keepalived.keepalived(lost)
    assert caught.value.hint
