"""Changes to immutable settings are refused, with a migration hint."""

from collections.abc import Mapping
from dataclasses import replace
from ipaddress import IPv4Address

import pytest

from kbootstrap.components.context import HostContext
from kbootstrap.components.control_plane.kube_apiserver import FLAGS, kube_apiserver, token_issuer
from kbootstrap.components.endpoint.keepalived import CONFIG, keepalived
from kbootstrap.components.endpoint.nginx import listen_addresses
from kbootstrap.components.node import cilium
from kbootstrap.components.node.cni_migration import HAS_OTHER_CNI, USES_FLANNEL, USES_OTHER_CNI
from kbootstrap.errors import PreflightFailed
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.installed.flags import UnitFlags
from kbootstrap.facts.kubernetes.nodes import ApiState
from kbootstrap.facts.kubernetes.service_cidrs import ServiceCidr, ServiceCidrs
from kbootstrap.facts.network.vrrp import VirtualAddress
from kbootstrap.facts.system.paths import ABSENT
from kbootstrap.model.cluster import Cluster
from kbootstrap.model.reference.markdown import render_reference
from kbootstrap.model.values.families import comma_list
from kbootstrap.planning.transitions.immutable import immutable_facts, require_immutable_unchanged
from kbootstrap.planning.transitions.pod_network import RECORDED
from kbootstrap.planning.transitions.services import SERVICES, require_dns_moved
from kbootstrap.steps.file import File
from kbootstrap.steps.unit import Unit
from tests.support.golden import contexts

HOSTS = contexts.TOPOLOGIES["vip"].hosts
VIP = {"vip": "198.18.0.100"}
NOTHING = Facts()


def made(**settings: object) -> Cluster:
    return contexts.cluster(HOSTS, {"endpoint": VIP, **settings})


def as_read(cluster: Cluster, name: str, wanted: Cluster | None = None) -> Facts:
    """Return the facts of a host that has this cluster's files and is to get those of the wanted cluster."""
    files = {
        str(step.path): step.content
        for _, steps in contexts.steps(cluster, name)
        for step in steps
        if isinstance(step, File)
    }
    found = {}
    for fact in immutable_facts(wanted or cluster, cluster.host(name)):
        if fact == SERVICES:
            found[fact] = services_of(cluster)
        elif isinstance(fact, UnitFlags):
            lines = files.get(str(fact.path), b"").decode().splitlines()
            found[fact] = fact.value("\n".join(line for line in lines if line.startswith("  --")).encode())
        elif fact in (USES_FLANNEL, HAS_OTHER_CNI):
            found[fact] = (cluster.settings.network.cni == "flannel") == (fact == USES_FLANNEL)
        elif fact == USES_OTHER_CNI:
            found[fact] = cluster.settings.network.cni != "flannel"
        elif fact == cilium.IS_INSTALLED:
            found[fact] = cluster.settings.network.cni == "cilium"
        elif fact == RECORDED:
            found[fact] = replace(ABSENT, content=(cluster.settings.network.cni_entry or "").encode())
        elif isinstance(fact, ApiState):
            found[fact] = None  # covered by test_pod_ranges.py
        else:
            assert isinstance(fact, VirtualAddress)
            found[fact] = fact.value(str(cluster.settings.endpoint.vip or "").encode() if name != "w1" else b"")
    return Facts(found)


def services_of(cluster: Cluster, *leaving: str, owners: Mapping[str, str] = frozendict()) -> ServiceCidrs:
    """Return the API state of a cluster that has moved from its former CIDRs, with Services still in them."""
    network = cluster.settings.network
    now, former = comma_list(network.service_cidrs), [*map(str, network.former_services)]
    ours = (ServiceCidr("services-now", now, managed=True, moved_from=",".join(former)),) if former else ()
    own = ServiceCidr("kubernetes", leaving[0] if leaving else now, terminating=bool(leaving))
    return ServiceCidrs((own, *ours), {IPv4Address(address): owner for address, owner in owners.items()})


def refused(old: Cluster, new: Cluster, more: Facts = NOTHING) -> dict[str, str]:
    seen = {host.name: as_read(old, host.name, new).merged(more) for host in old.hosts}
    try:
        require_immutable_unchanged(new, seen)
    except PreflightFailed as error:
        return {problem.message: problem.hint or "" for problem in error.problems}
    return {}


def test_an_unchanged_cluster_is_accepted() -> None:
    assert refused(made(), made()) == {}


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        (
            {"network": {"pods": "10.200.0.0/16"}},
            "network.pods: 10.200.0.0/16 in the inventory, 10.244.0.0/16 in the cluster",
        ),
        (
            {"network": {"services": "10.97.0.0/16"}},
            "network.services: 10.97.0.0/16 in the inventory, 10.96.0.0/16 in the cluster",
        ),
        ({"network": {"cni": "none"}}, "network.cni: none in the inventory, flannel in the cluster"),
        (
            {"network": {"domain": "new.example"}},
            "network.domain: new.example in the inventory, cluster.local in the cluster",
        ),
        ({"endpoint": {**VIP, "port": 8443}}, "cluster.endpoint.port: 8443 in the inventory, 6443 in the cluster"),
        (
            {"endpoint": {"vip": "198.18.0.101"}},
            "cluster.endpoint.vip: 198.18.0.101 in the inventory, 198.18.0.100 in the cluster",
        ),
        ({"endpoint": {"mode": "local"}}, "cluster.endpoint.vip: none in the inventory, 198.18.0.100 in the cluster"),
    ],
)
def test_breaking_changes_are_refused(settings: dict[str, object], message: str) -> None:
    assert list(refused(made(), made(**settings))) == [message]


@pytest.mark.parametrize(
    "settings",
    [
        {"network": {"domain": "new.example", "former_domains": ["cluster.local"]}},
        {"network": {"pods": "10.200.0.0/16", "former_pods": ["10.244.0.0/16"]}},
        {"network": {"pods": "10.240.0.0/12", "node_prefix": 25}},  # expanding the CIDR is allowed
        {"network": {"services": "10.97.0.0/16", "former_services": ["10.96.0.0/16"]}},
        {"endpoint": {"vip": "198.18.0.101", "former_vips": ["198.18.0.100"]}},
        {"endpoint": {"mode": "local", "former_vips": ["198.18.0.100"]}},
    ],
)
def test_a_former_value_may_coexist_with_the_new_one(settings: dict[str, object]) -> None:
    assert refused(made(), made(**settings)) == {}


OWN = {"cni": "none", "former_cni": "flannel"}


@pytest.mark.parametrize(
    ("old", "new", "installed", "message"),
    [
        ({}, OWN, False, ["network.cni: none in the inventory, flannel in the cluster"]),
        ({}, OWN, True, []),
        (OWN, OWN, True, []),
        (OWN, {"cni": "none"}, True, []),
        (OWN, {}, True, ["network.cni: flannel in the inventory, another plugin in the cluster"]),
    ],
    ids=["nothing-else-there", "own-network-there", "goes-on", "has-left", "no-way-back"],
)
def test_pods_leave_flannel_once_another_cni_is_installed(
    old: dict[str, str], new: dict[str, str], installed: bool, message: list[str]
) -> None:
    assert list(refused(made(network=old), made(network=new), Facts({HAS_OTHER_CNI: installed}))) == message


@pytest.mark.parametrize(
    ("old", "new", "running"),
    [
        ({}, {"cni": "cilium"}, "flannel"),
        ({}, {"cni": "cilium", "former_cni": "flannel"}, None),
        ({"cni": "cilium", "former_cni": "flannel"}, {"cni": "cilium"}, None),
        ({"cni": "cilium"}, {"cni": "none"}, "cilium"),
        ({"cni": "calico"}, {"cni": "cilium"}, "calico"),
        ({"cni": "calico"}, {"cni": "antrea"}, "calico"),
        ({"cni": "none"}, {"cni": "cilium"}, "another plugin"),
        ({"cni": "none"}, {"cni": "calico"}, None),
    ],
)
def test_one_plugin_is_not_swapped_for_another(old, new, running) -> None:
    expected = [f"network.cni: {new['cni']} in the inventory, {running} in the cluster"] if running else []
    assert list(refused(made(network=old), made(network=new))) == expected


@pytest.mark.parametrize("adds", [True, False])
def test_a_cluster_keeps_its_ip_families(adds) -> None:
    dual = made(network={"pods": ["10.244.0.0/16", "fd00:1::/48"], "services": ["10.96.0.0/16", "fd00:2::/108"]})
    found = refused(made(), dual) if adds else refused(dual, made())
    assert [message.partition(":")[0] for message in found] == ["network.pods", "network.services"]
    assert all("keeps the IP families" in hint for hint in found.values())
    assert refused(dual, dual) == {}


def test_all_conflicts_are_reported_with_hints() -> None:
    found = refused(made(), made(network={"pods": "10.200.0.0/16", "domain": "new.example"}))
    assert len(found) == 2
    assert "former_domains: [cluster.local]" in " ".join(found.values())


def test_extra_args_override_the_settings() -> None:
    arguments = {"kube_controller_manager": {"extra_args": {"cluster-cidr": "10.1.0.0/16"}}}
    assert refused(made(**arguments), made(**arguments)) == {}
    assert refused(made(), made(**arguments))


MOVED = {"network": {"services": "10.97.0.0/16", "former_services": ["10.96.0.0/16"]}}
LEFT = {"network": {"services": "10.97.0.0/16"}}


def left(owners: Mapping[str, str]) -> dict[str, str]:
    """Return the problems when the former CIDR is removed while Services have these addresses."""
    facts = as_read(made(**MOVED), "cp1")
    facts._values[SERVICES] = services_of(made(**MOVED), "10.96.0.0/16", owners=owners)
    try:
        require_immutable_unchanged(made(**LEFT), {"cp1": facts, "cp2": facts})
    except PreflightFailed as error:
        return {problem.message: problem.hint or "" for problem in error.problems}
    return {}


def test_a_former_cidr_stays_while_services_use_it() -> None:
    own = {"10.97.0.1": "default/kubernetes", "10.97.0.10": "kube-system/kube-dns"}
    assert left(own) == {}
    [(message, hint)] = left({**own, "10.96.4.2": "shop/web", "10.96.9.1": "shop/db"}).items()
    assert message == "network.former_services: 10.96.0.0/16 has Services: shop/db, shop/web"
    assert "replace --force" in hint
    [message] = left({f"10.96.1.{number}": f"shop/s{number}" for number in range(10, 30)})
    assert message.endswith("shop/s19 and 10 more")


def test_a_cidr_that_only_services_still_use() -> None:
    """A run died between updating apiservers and Services, and then the former CIDR was removed."""
    facts = as_read(made(**LEFT), "cp1")
    facts._values[SERVICES] = services_of(made())
    with pytest.raises(PreflightFailed) as caught:
        require_immutable_unchanged(made(**LEFT), {"cp1": facts})
    [problem] = caught.value.problems
    assert "former_services: [10.96.0.0/16]" in (problem.hint or "")


def test_no_kubelet_gets_a_dns_address_that_does_not_exist() -> None:
    with pytest.raises(PreflightFailed, match=r"10\.97\.0\.0/16"):
        require_dns_moved(made(**MOVED), {"cp1": as_read(made(), "cp1")})
    require_dns_moved(made(**MOVED), {"cp1": as_read(made(**MOVED), "cp1")})
    require_dns_moved(made(**LEFT), {"cp1": as_read(made(**MOVED), "cp1")})


def issuers_of(steps: list[object]) -> list[str]:
    [unit] = [step.content.decode() for step in steps if isinstance(step, File) and step.path == FLAGS.path]
    return [line.split("=")[1].split()[0] for line in unit.splitlines() if "service-account-issuer" in line]


def test_tokens_are_signed_for_the_new_domain_when_all_accept_them() -> None:
    old, new = made(), made(network={"domain": "new.example", "former_domains": ["cluster.local"]})
    before, after = "https://kubernetes.default.svc.cluster.local", "https://kubernetes.default.svc.new.example"
    place = contexts.ctx(new, "cp1")
    assert issuers_of(kube_apiserver(place)) == [after, before]
    place.facts._values.update(as_read(old, "cp1")._values)
    assert issuers_of(kube_apiserver(place)) == [before, after]
    assert issuers_of(token_issuer(place)) == [after, before]


def configuration(place: HostContext) -> str:
    """Return keepalived's configuration."""
    [config] = [step.content.decode() for step in keepalived(place) if isinstance(step, File) and step.path == CONFIG]
    return config


def test_the_former_vip_has_an_instance_of_its_own() -> None:
    config = configuration(contexts.ctx(made(endpoint={"vip": "198.18.0.101", "former_vips": ["198.18.0.100"]}), "cp1"))
    assert config.count("vrrp_instance") == 2
    assert [line.split()[1] for line in config.splitlines() if "virtual_router_id" in line] == ["101", "100"]


def test_proxies_listen_at_a_former_vip_only_where_it_may_be_held() -> None:
    """The kernel lets no other host bind it, so the proxy would not start."""
    cluster = made(endpoint={"mode": "local", "former_vips": ["198.18.0.100"]})
    found = {name: listen_addresses(cluster, cluster.host(name)) for name in ("cp1", "w1")}
    assert found == {"cp1": ("127.0.0.1:6443", "198.18.0.100:6443"), "w1": ("127.0.0.1:6443",)}


def test_control_planes_hold_a_former_vip_with_an_external_load_balancer() -> None:
    cluster = made(endpoint={"address": "api.example", "former_vips": ["198.18.0.100"]})
    assert cluster.vip_hosts == cluster.control_planes
    assert cluster.api_server_for(cluster.host("w1")) == "api.example:6443"
    assert "198.18.0.100" in configuration(contexts.ctx(cluster, "cp1"))


def test_keepalived_restarts_only_for_another_vip() -> None:
    place = contexts.ctx(made(endpoint={"vip": "198.18.0.101", "former_vips": ["198.18.0.100"]}), "cp1")
    last = max(index for index, step in enumerate(keepalived(place)) if isinstance(step, Unit))
    assert keepalived(place)[last].on_change == "reload"
    place.facts._values.update(as_read(made(), "cp1")._values)
    assert keepalived(place)[last + 1].on_change == "restart"
    assert "hand 198.18.0.100 over" in str(keepalived(place)[last])


def test_every_key_has_a_migration() -> None:
    assert "in a running cluster" in render_reference()  # raises KeyError for a key that has none


A, B, OWN = "https://a.example", "https://b.example", "https://kubernetes.default.svc.cluster.local"


def issuing(*issuers: str, **flags: str) -> Cluster:
    return made(service_accounts={"issuers": issuers}, kube_apiserver={"extra_args": flags})


@pytest.mark.parametrize(
    ("old", "new", "hint"),
    [
        (issuing(), issuing(A), None),
        (issuing(), issuing(**{"service-account-issuer": A}), None),
        (issuing(A), issuing(B, A), None),
        (issuing(A), issuing(B), f"issuers: [{B}, {A}]"),
        (issuing(**{"service-account-issuer": A}), issuing(), f"issuers: [{OWN}, {A}]"),
        (issuing(A), issuing(OWN, A), None),
        (issuing(), issuing(**{"api-audiences": "sts"}), f"api-audiences: 'sts,{OWN}'"),
        (issuing(**{"api-audiences": "sts"}), issuing(), f"api-audiences: '{OWN},sts'"),
        (issuing(), issuing(**{"api-audiences": f"sts,{OWN}"}), None),
        (issuing(A), made(service_accounts={"issuers": [A]}, network={"domain": "new"}), "former_domains"),
    ],
)
def test_the_tokens_of_running_pods_stay_valid(old: Cluster, new: Cluster, hint: str | None) -> None:
    assert [hint in one for one in refused(old, new).values()] == ([True] if hint else [])


def test_without_node_cidrs_the_pod_cidr_may_change_but_allocation_may_not_end() -> None:
    own = {"cni": "none", "allocate_node_cidrs": False}
    assert refused(made(network=own | {"pods": "10.1.0.0/16"}), made(network=own)) == {}
    assert list(refused(made(network={"cni": "none"}), made(network=own))) == [
        "network.allocate_node_cidrs: false in the inventory, true in the cluster"
    ]
