"""The HTTP proxy configuration: URLs, credentials and NO_PROXY entries."""

import pytest

from kbootstrap.model.proxy_config import http_proxy
from tests.support.inventories import BASE, InventoryLoader

PROXY = "proxy: {http: 'http://proxy.example:3128', no_proxy: .corp.example}\n"


def test_http_proxy_is_the_default_for_https(loader: InventoryLoader) -> None:
    way = http_proxy(loader.load(BASE + PROXY))
    assert way is not None
    assert way.environment == {
        "http_proxy": "http://proxy.example:3128",
        "https_proxy": "http://proxy.example:3128",
        "no_proxy": "localhost,127.0.0.0/8,198.18.0.0/24,10.244.0.0/16,10.96.0.0/16,.cluster.local,.svc,.corp.example",
    }


def test_former_domains_bypass_the_proxy(loader: InventoryLoader) -> None:
    way = http_proxy(loader.load(BASE + PROXY + "network: {domain: new.example, former_domains: [cluster.local]}\n"))
    assert way is not None
    assert ".new.example,.cluster.local," in way.environment["no_proxy"]


def test_no_configuration_without_a_proxy(loader: InventoryLoader) -> None:
    assert http_proxy(loader.load(BASE)) is None


def test_proxy_for_https_only(loader: InventoryLoader) -> None:
    way = http_proxy(loader.load(BASE + "proxy: {https: proxy.example}\n"))
    assert way is not None
    assert way.environment.keys() == {"https_proxy", "no_proxy"}


def test_credentials_are_url_encoded_and_hidden(loader: InventoryLoader) -> None:
    (loader.directory / "password").write_text("unused")
    (loader.directory / "password").chmod(0o600)
    cluster = loader.load(BASE + "proxy: {http: proxy.example, username: 'ad\\u', password: {file: password}}\n")
    way = http_proxy(cluster, "p@s/s:%")
    assert way is not None
    assert way.http == "http://ad%5Cu:p%40s%2Fs%3A%25@proxy.example"
    assert "p%40s" not in repr(way)
    assert cluster.settings.proxy.password is not None
    assert cluster.settings.proxy.password.file == loader.directory / "password"


def test_another_host_of_the_subnet_changes_nothing(loader: InventoryLoader) -> None:
    more = BASE + "  w3: {address: 198.18.0.23, roles: [worker]}\n"
    assert http_proxy(loader.load(BASE + PROXY)) == http_proxy(loader.load(more + PROXY))


@pytest.mark.parametrize(
    ("more", "direct"),
    [
        ("network: {hosts: [198.18.0.0/16]}\n", "198.18.0.0/16"),
        ("containerd: {registries: {docker.io: {mirrors: ['http://w1:5000']}}}\n", "w1"),
        ("containerd: {registries: {'w2:5000': {insecure: true}}}\n", "w2"),
        ("network: {domain: k8s.example}\n", ".k8s.example"),
        ("network: {services: 10.97.0.0/16, former_services: [10.96.0.0/16]}\n", "10.96.0.0/16"),
    ],
)
def test_cluster_addresses_bypass_the_proxy(loader: InventoryLoader, more: str, direct: str) -> None:
    way = http_proxy(loader.load(BASE + PROXY + more))
    assert way is not None
    assert direct in way.no_proxy


def test_password_source_must_exist(loader: InventoryLoader) -> None:
    text = BASE + "proxy: {http: p, username: u, password: {env: NOT_SET}}\n"
    problem = loader.problem(text)
    assert problem.message == "proxy.password.env: the variable NOT_SET is not set"
    loader.load(text, local=False)
