"""The sections `dns` and `service_accounts`, and the flags for metrics, as people type them."""

import pytest

from kbootstrap.model.reference.ports import LOOPBACK, declared_ports
from kbootstrap.verify import layout
from tests.support.inventories import BASE


def test_names_and_lists_as_typed(loader):
    dns = loader.load(
        BASE + "dns:\n  records: {DB.Example.com.: 10.0.0.5}\n  upstream_servers: 9.9.9.9, [fd00::9]:5353\n"
        "  plugins: {log: , debug: true, loop: false, cache: 300}\n"
    ).settings.dns
    assert dns.records == {"db.example.com": ("10.0.0.5",)}
    assert dns.upstream_servers == ("9.9.9.9", "[fd00::9]:5353")
    assert dns.plugins == {"log": ("",), "debug": ("",), "loop": (), "cache": ("300",)}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("dns: {records: {'*.example.com': 10.0.0.5}}", "template"),
        ("dns: {records: {a.example.com: b.example.com}}", "rewrite"),
        ("dns: {records: {a.example.com: 'fe80::1%a}'}}", "not an IP address"),
        ("dns: {stub_zones: {.: 10.0.0.53}}", "upstream_servers"),
        ("dns: {stub_zones: {corp.cluster.local: 10.0.0.53}}", "all of cluster.local"),
        ("dns: {stub_zones: {corp: 10.96.0.10}}", "would loop"),
        ("dns: {upstream_servers: [127.0.0.53]}", "query itself"),
        ("dns: {upstream_servers: ['tls://9.9.9.9']}", "dns.plugins.forward"),
        ("dns: {upstream_servers: ['9.9.9.9:70000']}", "not the IP address"),
        ("dns: {upstream_servers: []}", "upstream_servers"),
        ("dns: {upstream_servers: [9.9.9.9], plugins: {forward: . 1.1.1.1}}", "keep one"),
        ("dns: {plugins: {rewite: name a b}}", "rewrite"),
        ('dns: {plugins: {rewrite: "name a b\\n}\\n.:54 {"}}', "not one directive"),
        ("dns: {plugins: {cache: '30 {'}}", "not one directive"),
        ("dns: {plugins: {kubernetes: false}}", "no Service has a name"),
        ('dns: {plugins: {hosts: "{\\n10.0.0.5 db.example.com\\n}"}}', "`fallthrough`"),
        ("dns: {plugins: {hosts: true}}", "`fallthrough`"),
        ("dns: {plugins: {hosts: [/etc/hosts a.example, /etc/hosts b.example]}}", "only once"),
        ("dns: {port: 5353}", "53 or 1053"),
        ("dns: {resources: {requests: {memory: 1Gi}, limits: {memory: 512Mi}}}", "exceeds its limit"),
        ("service_accounts: {issuers: ['https://a.example,https://b.example']}", "item of the list"),
        (
            "service_accounts: {issuers: [https://a.example/.well-known/openid-configuration]}",
            "write https://a.example",
        ),
        ("kube_apiserver: {extra_args: {service-account-issuer: [a, b]}}", "service_accounts.issuers"),
        ("kube_apiserver: {anonymous_paths: ['/healthz/*']}", "whole paths"),
        (
            "service_accounts: {issuers: [https://a.example]}\n"
            "authentication: {issuers: {corp: {url: 'https://a.example', client_id: k}}}",
            "the cluster's service accounts",
        ),
    ],
)
def test_mistakes_are_named(loader, text, words):
    problem = loader.problem(f"{BASE}{text}\n")
    assert words in f"{problem.message} {problem.hint}"


@pytest.mark.parametrize("hosts", [r"{\n10.0.0.5 a.example\n fallthrough\n}", r"none example {\n10.0.0.5 a.example\n}"])
def test_hosts_that_leave_other_names_alone_are_accepted(loader, hosts):
    assert loader.load(f'{BASE}dns: {{plugins: {{hosts: "{hosts}"}}}}\n').settings.dns.plugins["hosts"]


@pytest.mark.parametrize(
    ("text", "request_and_limit"),
    [
        ("{}", ("70Mi", "170Mi")),
        ("{requests: {memory: 1Gi}}", ("1Gi", "1Gi")),
        ("{limits: {memory: 64Mi}}", ("64Mi", "64Mi")),
    ],
)
def test_no_default_makes_a_request_exceed_its_limit(loader, text, request_and_limit):
    resources = loader.load(f"{BASE}dns: {{resources: {text}}}\n").settings.dns.resources.with_defaults("100m")
    assert (resources["requests"]["memory"], resources["limits"]["memory"]) == request_and_limit


@pytest.mark.parametrize(
    ("text", "port", "addresses"),
    [
        ("", 10257, {"127.0.0.1"}),
        ("kube_controller_manager: {extra_args: {bind-address: 0.0.0.0}}", 10257, {layout.ANYWHERE}),
        ("kube_scheduler: {extra_args: {bind-address: '::'}}", 10259, {layout.ANYWHERE}),
        ("kube_proxy: {config: {metricsBindAddress: 0.0.0.0}}", 10249, {layout.ANYWHERE}),
        (
            "etcd: {extra_args: {listen-metrics-urls: 'http://localhost:2381,http://[::]:2382'}}",
            2382,
            {layout.ANYWHERE},
        ),
    ],
)
def test_verify_and_the_firewall_follow_the_address_of_metrics(loader, text, port, addresses):
    cluster = loader.load(f"{BASE}{text}\n")
    assert not loader.notes
    assert [one.addresses for one in layout.ports(cluster, cluster.host("cp1")) if one.number == port] == [addresses]
    [sources] = (one.sources for one in declared_ports(cluster.settings) if one.number == port)
    assert (sources is LOOPBACK, sources.pods) == (not text, bool(text))


def test_metrics_that_leave_loopback_are_a_warning(loader):
    assert "127.0.0.1:2381" in loader.warning(
        BASE + "etcd: {extra_args: {listen-metrics-urls: 'http://0.0.0.0:9379'}}\n"
    )
