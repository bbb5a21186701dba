"""Validation of load balancers and applications."""

from datetime import datetime, timedelta

import pytest

from kbootstrap.model.sections.applications import Application
from kbootstrap.model.validation.server_certificates import covers
from kbootstrap.model.values.fields import InvalidValue, client_network
from kbootstrap.pki.ca import CA
from kbootstrap.pki.create import create_pki
from kbootstrap.pki.issue import create_ca
from tests.support.inventories import HOSTS, InventoryLoader
from tests.support.settings.applications import BALANCERS, HEAD, NOW, SHOP, TIER, applications, write_certificate


@pytest.fixture(scope="module")
def ca() -> CA:
    return create_pki("demo", NOW, 3650).kubernetes


def messages(loader: InventoryLoader, text: str, *, local: bool = False) -> list[str]:
    """Return the error messages, without positions."""
    return [problem.message for problem in loader.problems(text, local=local)]


def test_load_balancer_vip_is_the_api_endpoint(loader: InventoryLoader) -> None:
    cluster = loader.load(TIER + "load_balancer: {instances: {more: {vip: 198.18.0.101, preferred: lb2}}}\n")
    assert cluster.endpoint_host == "198.18.0.100"
    assert [host.name for host in cluster.vip_hosts] == ["lb1", "lb2"]
    assert [str(vip) for vip in cluster.vips] == ["198.18.0.100", "198.18.0.101"]
    assert not any(host.is_node for host in cluster.load_balancers)
    assert loader.notes == []


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        (HEAD + HOSTS, "no host has the role load-balancer"),
        (TIER.replace("mode: external, ", ""), "lb1 is a load balancer but has no virtual IP to hold"),
        (TIER.replace("[load-balancer]", "[load-balancer, worker]", 1), "a load balancer cannot be worker as well"),
        (TIER.replace("198.18.0.100", "198.18.0.91"), "198.18.0.91 is the address of lb1"),
        (TIER.replace("198.18.0.100", "10.1.2.3"), "not in the subnet of the load-balancer hosts"),
        (TIER + "load_balancer: {preferred: lb3}\n", "'lb3' is not a load balancer in this inventory"),
        (
            TIER + "load_balancer: {instances: {a: {vip: 198.18.0.100}}}\n",
            "198.18.0.100 is already used by cluster.endpoint.vip",
        ),
        (
            TIER + "load_balancer: {instances: {a: {vip: 198.18.0.9, router_id: 100}}}\n",
            "router ID 100 is already used by",
        ),
        (TIER.replace("mode: external, vip: 198.18.0.100", "mode: external"), "mode external needs 'address'"),
        (
            TIER.replace("vip: 198.18.0.100", "vip: 198.18.0.100, address: x.example"),
            "exclude each other",
        ),
    ],
)
def test_invalid_load_balancer_setup_is_rejected(loader: InventoryLoader, text: str, reason: str) -> None:
    assert reason in loader.problem(text).message


def test_lvs_needs_load_balancers(loader: InventoryLoader) -> None:
    assert loader.load(TIER).lvs is None
    found = loader.load(TIER + "load_balancer: {lvs: {method: nat}}\n").lvs
    assert found is not None
    assert (found.method, found.scheduler, found.connection_sync) == ("nat", "wlc", True)


def test_single_load_balancer_gets_a_warning(loader: InventoryLoader) -> None:
    assert "only one load balancer" in loader.warning(HEAD + HOSTS + BALANCERS.splitlines(keepends=True)[0])


def test_section_without_load_balancer_hosts_gets_a_warning(loader: InventoryLoader) -> None:
    text = "apiVersion: kbootstrap/v1\ncluster: {name: demo, kubernetes: 1.36.4}\n" + HOSTS
    assert "no host has the role load-balancer" in loader.warning(text + "load_balancer: {}\n")


@pytest.mark.parametrize(
    ("one", "reason"),
    [
        ("{server_names: [a.example], certificate: c, node_port: 30080}", "protocol https needs 'key'"),
        (
            "{protocol: http, server_names: [a.example], key: k, node_port: 30080}",
            "'key' is not allowed with protocol http",
        ),
        ("{protocol: tcp, node_port: 30080}", "protocol tcp needs 'port'"),
        ("{protocol: tls, server_names: [a.example], headers: {X: y}, node_port: 30080}", "'headers' is not allowed"),
        ("{protocol: http, server_names: [a.example]}", "an application needs either a node_port or an ingress"),
        ("{protocol: http, server_names: [a.example], node_port: 80}", "80 is outside network.node_ports"),
        ("{protocol: http, server_names: [a.example], ingress: x}", "'x' is not an ingress controller"),
        ("{protocol: http, server_names: [a_b], node_port: 30080}", "'a_b' is not a domain name"),
        ("{protocol: http, server_names: [a.b, a.b], node_port: 30080}", "a.b is listed twice"),
        ("{protocol: tcp, port: 443, node_port: 30080}", "443 is already the port of https"),
        ("{protocol: tcp, port: 6443, node_port: 30080}", "6443 is already the port of the API"),
        ("{protocol: tcp, port: 22, node_port: 30080}", "22 is already the port of sshd"),
        (
            '{protocol: http, server_names: [a.b], node_port: 30080, headers: {X: "$host"}}',
            "is not a valid header value",
        ),
        ("{protocol: http, server_names: [a.b], node_port: 30080, body_size: huge}", "body_size"),
        (
            "{protocol: http, server_names: [a.b], node_port: 30080, acme_solver: nowhere}",
            "'nowhere' is not a host and port",
        ),
        ("{protocol: http, server_names: [a.b], node_port: 30080, allowed_sources: [10.0.0.0]}", "no prefix length"),
    ],
)
def test_an_application_that_cannot_be_served_is_refused(loader: InventoryLoader, one: str, reason: str) -> None:
    assert reason in loader.problem(applications(web=one), local=False).message


def test_all_conflicts_between_applications_are_reported_together(loader: InventoryLoader) -> None:
    found = messages(
        loader,
        applications(
            a="{protocol: http, server_names: [x.example], node_port: 30080}",
            b="{protocol: http, server_names: [x.example], node_port: 30080}",
            c="{protocol: tcp, port: 5432, node_port: 30090}",
            d="{protocol: tcp, port: 5432, node_port: 30081}",
            e="{protocol: http, server_names: [], node_port: 30082}",
        )
        + "ingress_controllers: {public: {node_port: 30090}}\n",
    )
    joined = " | ".join(found)
    assert len(found) == 5, found
    assert "x.example is already used by a" in joined
    assert "30080 is already the NodePort of a" in joined
    assert "5432 is already the port of c" in joined
    assert "30090 is already the NodePort of the ingress controller public" in joined
    assert "protocol http needs 'server_names'" in joined


def test_applications_behind_one_ingress_controller_share_its_port(loader: InventoryLoader) -> None:
    text = applications(
        a="{protocol: http, server_names: [a.example], ingress: public}",
        b="{protocol: http, server_names: [b.example], ingress: public}",
    )
    cluster = loader.load(text + "ingress_controllers: {public: {node_port: 30090}}\n")
    assert set(cluster.settings.applications) == {"a", "b"}


def test_tls_passthrough_needs_a_tls_node_port(loader: InventoryLoader) -> None:
    text = applications(a="{protocol: tls, server_names: [a.example], ingress: public}")
    plain = text + "ingress_controllers: {public: {node_port: 30090}}\n"
    assert loader.problem(plain).message == (
        "ingress_controllers.public: the ingress controller public has no NodePort for TLS"
    )
    for more in ("protocol: https", "tls_node_port: 30091"):
        loader.load(plain.replace("30090", f"30090, {more}"))
    loader.load(text.replace("public", "traefik") + "addons: {traefik: {}}\n")


def test_applications_need_load_balancers(loader: InventoryLoader) -> None:
    text = applications(a="{protocol: http, server_names: [a.example], node_port: 30080}").replace(BALANCERS, "")
    assert "no host has the role load-balancer to expose applications" in " ".join(messages(loader, text))


def test_a_good_certificate_is_accepted(loader: InventoryLoader, ca: CA) -> None:
    write_certificate(loader.directory, ca, "shop", "shop.example.com", "*.shop.example.com")
    names = "[shop.example.com, www.shop.example.com]"
    cluster = loader.load(applications(shop=SHOP.replace("[shop.example.com]", names)))
    assert cluster.settings.applications["shop"].certificate == loader.directory / "shop.crt"
    assert loader.notes == []


def test_all_certificate_errors_are_reported(loader: InventoryLoader, ca: CA) -> None:
    other = create_pki("other", NOW, 3650).kubernetes
    write_certificate(loader.directory, ca, "old", "old.example.com", days=3, now=NOW - timedelta(days=9))
    write_certificate(loader.directory, ca, "early", "early.example.com", now=NOW + timedelta(days=9))
    write_certificate(loader.directory, ca, "other", "other.example.com")
    write_certificate(loader.directory, ca, "shop", "shop.example.com")
    (loader.directory / "other.key").write_bytes((loader.directory / "shop.key").read_bytes())
    chain = (loader.directory / "shop.crt").read_bytes().replace(ca.certificate, other.certificate)
    (loader.directory / "shop.crt").write_bytes(chain)
    (loader.directory / "broken.crt").write_text("no certificate\n")
    (loader.directory / "broken.key").write_text("no key\n")
    (loader.directory / "broken.key").chmod(0o644)
    names = ("old", "early", "other", "shop", "broken", "absent")
    written = {
        name: f"{{server_names: [{name}.example.com], certificate: {name}.crt, key: {name}.key, node_port: {port}}}"
        for port, name in enumerate(names, 30080)
    }
    written["shop"] = written["shop"].replace("[shop.example.com]", "[shop.example.com, shop.example.org]")
    found = messages(loader, applications(**written), local=True)
    expected = {
        "applications.old.certificate": "the certificate expired on",
        "applications.early.certificate": "the certificate is not valid before",
        "applications.other.key": "the key belongs to another certificate",
        "applications.broken.certificate": "it contains no readable certificate",
        "applications.absent.certificate": "No such file",
    }
    for place, reason in expected.items():
        assert any(message.startswith(place) and reason in message for message in found), (place, found)
    of_shop = [message for message in found if message.startswith("applications.shop")]
    assert any("the certificate is not for shop.example.org" in message for message in of_shop)
    assert any("certificate 2 is not the issuer of the previous one" in message for message in of_shop)
    of_broken = [message for message in found if message.startswith("applications.broken.key")]
    assert any("can be read by others" in message for message in of_broken)
    assert any("no readable private key" in message for message in of_broken)


def renewed(ca: CA, began: datetime, days: int) -> CA:
    """Return the same CA with a certificate for another validity period."""
    return create_ca("Outside CA", "outside", began, days, ca.key)


@pytest.mark.parametrize(
    ("began", "days", "reason"),
    [(-30, 20, "its certificate 2 (CN=Outside CA,O=outside) expired on"), (9, 90, "is not valid before")],
)
def test_intermediate_certificate_outside_its_validity_period(
    loader: InventoryLoader, began: int, days: int, reason: str
) -> None:
    """Clients would refuse the chain."""
    outside = create_ca("Outside CA", "outside", NOW, 3650)
    write_certificate(loader.directory, outside, "shop", "shop.example.com")
    between = renewed(outside, NOW + timedelta(days=began), days)
    chain = (loader.directory / "shop.crt").read_bytes().replace(outside.certificate, between.certificate)
    (loader.directory / "shop.crt").write_bytes(chain)
    [message] = messages(loader, applications(shop=SHOP), local=True)
    assert reason in message


def test_expiring_intermediate_certificate_gets_a_warning(loader: InventoryLoader) -> None:
    outside = create_ca("Outside CA", "outside", NOW, 3650)
    write_certificate(loader.directory, outside, "shop", "shop.example.com")
    chain = (loader.directory / "shop.crt").read_bytes()
    short = renewed(outside, NOW, 6).certificate
    (loader.directory / "shop.crt").write_bytes(chain.replace(outside.certificate, short))
    assert "expires in 5 days" in loader.warning(applications(shop=SHOP))


def test_expiring_certificate_gets_a_warning(loader: InventoryLoader, ca: CA) -> None:
    write_certificate(loader.directory, ca, "shop", "shop.example.com", days=5)
    assert "expires in" in loader.warning(applications(shop=SHOP))


@pytest.mark.parametrize(
    ("pattern", "name", "good"),
    [
        ("a.example", "a.example", True),
        ("*.example", "a.example", True),
        ("*.example", "a.b.example", False),
        ("*.example", "example", False),
        ("*.example", "*.example", True),
        ("*.example", "*.a.example", False),
        ("A.Example", "a.example", True),
    ],
)
def test_names_are_matched_as_in_browsers(pattern: str, name: str, good: bool) -> None:
    assert covers(pattern, name) is good


def test_an_address_in_an_allowlist_is_one_client() -> None:
    application = Application(protocol="tcp", port=5432, node_port=30432, allowed_sources=["10.1.2.3", "10.2.0.0/16"])
    assert [*map(str, application.allowed_sources)] == ["10.1.2.3/32", "10.2.0.0/16"]


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("10.1.2.3/16", "write 10.1.2.3/32 for one client, or 10.1.0.0/16 for all 65,536 addresses"),
        ("10.1.2.3-10.1.2.7", "write the range as 10.1.2.3/32, 10.1.2.4/30"),
        ("10.1.2.7-10.1.2.3", "an address such as 192.0.2.7, or a CIDR such as 192.0.2.0/28"),
    ],
)
def test_no_hint_widens_an_allowlist_silently(text: str, hint: str) -> None:
    with pytest.raises(InvalidValue) as raised:
        client_network(text)
    assert raised.value.hint == hint
