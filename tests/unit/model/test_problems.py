"""Inventory errors: each has a position, a message and a hint."""

import os
from pathlib import Path

import pytest

from tests.support.cost import at_most_calls
from tests.support.inventories import BASE, HEAD, HOSTS, InventoryLoader


def members(count: int) -> str:
    return "hosts:\n" + "".join(
        f"  cp{n}: {{address: 198.18.0.{n}, roles: [control-plane]}}\n" for n in range(1, count + 1)
    )


WORKER = "  w: {address: 198.18.0.9, roles: [worker]}\n"
FORMER = "network: {{former_services: [{}]}}\n"
DENIES = "kube_apiserver: {extra_args: {enable-admission-plugins: 'NodeRestriction,DenyServiceExternalIPs'}}\n"

WRONG = [
    # inventory text, position, part of the message, part of the hint
    pytest.param(HOSTS, (1, 1), "apiVersion: required key is missing", "", id="no-format"),
    pytest.param(BASE.replace("v1", "v2", 1), (1, 13), "is not kbootstrap/v1", "kbootstrap/v1", id="format"),
    pytest.param(BASE.replace("name: demo, ", ""), (2, 1), "name: required key is missing", "as prod", id="no-name"),
    pytest.param(BASE.replace("demo", "Demo.1"), (2, 17), "not a DNS label", "'demo'", id="cluster-name"),
    pytest.param(BASE.replace("1.36.4", "1.36"), (2, 35), "not a version", "", id="version"),
    pytest.param(BASE.replace("1.36.4", "1.34.0"), (2, 35), "not supported", "1.35, 1.36", id="unknown-version"),
    pytest.param(BASE.replace("1.36.4", "[1]"), (2, 23), "a string", "1.36.4", id="version-type"),
    pytest.param(HEAD + "hosts: {}\n", (3, 1), "at least 1", "", id="no-hosts"),
    pytest.param(HEAD + "hosts: []\n", (3, 1), "expected a mapping", "", id="hosts-type"),
    pytest.param(HEAD, (1, 1), "hosts: required key is missing", "the machines", id="hosts-missing"),
    pytest.param(BASE + "foo: 1\n", (9, 1), "foo: unknown key", "valid keys: apiVersion", id="unknown-key"),
    pytest.param(BASE + "kubeproxy: {}\n", (9, 1), "unknown key", "mean 'kube_proxy'", id="key-typo"),
    pytest.param(BASE + "endpoint: {}\n", (9, 1), "unknown key", "belongs at cluster.endpoint", id="key-elsewhere"),
    pytest.param(BASE + "heartbeat_ms: 1\n", (9, 1), "unknown key", "belongs at etcd.heartbeat_ms", id="key-below"),
    pytest.param(BASE + "ssh: {username: x}\n", (9, 7), "unknown key", "mean 'user'", id="synonym"),
    pytest.param(BASE + "etcd: 5\n", (9, 7), "etcd: expected a mapping", "", id="section-type"),
    pytest.param(BASE + "etcd: {heartbeat_ms: x}\n", (9, 22), "an integer, not 'x'", "", id="number"),
    pytest.param(BASE + "etcd: {heartbeat_ms: }\n", (9, 22), "an integer, not nothing", "", id="nothing"),
    pytest.param(BASE + "etcd: {heartbeat_ms: 1}\n", (9, 22), "at least 10", "", id="too-small"),
    pytest.param(BASE + "timeouts: {scale: inf}\n", (9, 19), "finite", "", id="nan"),
    pytest.param(BASE + "timeouts: {connect_seconds: 0}\n", (9, 29), "more than 0", "", id="zero"),
    pytest.param(BASE + "etcd: {auto_compaction: 8 hours}\n", (9, 25), "not a duration", "8h", id="duration"),
    pytest.param(BASE + "artifacts: {versions: {etcd: 3.5.9}}\n", (9, 30), "too old", "3.5.10 or later", id="etcd"),
    pytest.param(BASE + "etcd: {extra_args: {--v=2: 4}}\n", (9, 21), "not a flag name", "'v'", id="flag"),
    pytest.param(BASE + "containerd: {restrict_oom_score_adj: maybe}\n", (9, 38), "true or false", "", id="bool"),
    pytest.param(BASE + "network: {cni: flanel}\n", (9, 16), "cilium or none", "mean 'flannel'", id="choice"),
    pytest.param(BASE + "network: {pods: 10.244.0.1/16}\n", (9, 17), "host bits set", "10.244.0.0/16", id="bits"),
    pytest.param(BASE + "network: {pods: 10.244.0.0}\n", (9, 17), "not a CIDR", "/16", id="no-size"),
    pytest.param(BASE + "network: {pods: x/16}\n", (9, 17), "not an IPv4 CIDR", "", id="no-range"),
    pytest.param(BASE + "network: {domain: Cluster_Local}\n", (9, 19), "not a domain name", "", id="domain"),
    pytest.param(BASE.replace("{vip: 198.18.0.100}", "{mode: vip}"), (2, 43), "needs 'vip'", "", id="mode-vip"),
    pytest.param(BASE.replace("{vip:", "{address: a, vip:"), (2, 43), "exclude each other", "both", id="two-ways"),
    # hosts
    pytest.param(BASE.replace("w1:", "W_1:"), (7, 3), "not a DNS label", "'w-1'", id="host-name"),
    pytest.param(BASE.replace("w1:", "w1..com:"), (7, 3), "not a DNS label", "'w1'", id="host-domain"),
    pytest.param(BASE.replace("w1:", "10.0.0.9:"), (7, 3), "not a DNS label", "'10-0-0-9'", id="host-address"),
    pytest.param(BASE.replace("w1:", f"w1.{'x' * 50}:"), (7, 3), "52 characters", "shorten", id="host-length"),
    pytest.param(BASE.replace("w1:", f"{'w' * 64}:"), (7, 3), "at most 63", "", id="long-name"),
    pytest.param(BASE.replace("w1:", "localhost:"), (7, 3), "every machine's own", "", id="localhost"),
    pytest.param(BASE.replace("w2:", "w1:"), (8, 3), "duplicate key", "line 7", id="duplicate-name"),
    pytest.param(BASE.replace(".22", ".21"), (8, 17), "already the address of w1", "", id="duplicate-address"),
    pytest.param(BASE.replace("198.18.0.22", "'fd00::1'"), (8, 17), "IPv6", "", id="ipv6"),
    pytest.param(BASE.replace("198.18.0.22", "198.18.0.22/24"), (8, 17), "a CIDR", "198.18.0.22", id="with-size"),
    pytest.param(BASE.replace("198.18.0.22", "w2.example"), (8, 17), "not an IPv4", "ssh_address", id="dns-name"),
    pytest.param(BASE.replace("198.18.0.22", "127.0.0.1"), (8, 17), "loopback", "", id="loopback"),
    pytest.param(BASE.replace("198.18.0.22", "224.0.0.1"), (8, 17), "multicast", "", id="multicast"),
    pytest.param(BASE.replace("[worker]}\n  w2", "[wroker]}\n  w2"), (7, 38), "is not", "'worker'", id="role"),
    pytest.param(BASE.replace("[worker]}\n  w2", "worker}\n  w2"), (7, 37), "a list", "[worker]", id="one-role"),
    pytest.param(BASE.replace("[worker]}\n  w2", "[]}\n  w2"), (7, 3), "no role", "worker", id="no-role"),
    pytest.param(HEAD + "hosts: {w: {address: 198.18.0.9, roles: [worker]}}\n", (3, 1), "control-plane", "", id="cp"),
    pytest.param(HEAD + members(2), (3, 1), "even number of etcd members", "use 1 or 3", id="two"),
    pytest.param(HEAD + members(4), (3, 1), "4 survive the loss of 1, just like 3", "cp1, cp2, cp3, cp4", id="four"),
    pytest.param(HEAD + members(2) + WORKER, (3, 1), "even", "three hosts"),
    pytest.param(BASE.replace(", roles: [worker]", ", roles: [etcd]"), (3, 1), "just like 1", "role etcd", id="apart"),
    # labels and taints
    pytest.param(BASE + "groups: {all: {labels: {a b: c}}}\n", (9, 25), "not a label key", "", id="label-key"),
    pytest.param(BASE + "groups: {all: {labels: {X_/b: c}}}\n", (9, 25), "domain", "", id="label-prefix"),
    pytest.param(BASE + "groups: {all: {labels: {a: b c}}}\n", (9, 28), "not a label value", "", id="label-value"),
    pytest.param(
        BASE + "groups: {all: {labels: {a: }}}\n", (9, 28), "a string, not nothing", "remove the key", id="label-null"
    ),
    pytest.param(
        BASE + "groups: {all: {labels: {node-role.kubernetes.io/x: y}}}\n",
        (9, 25),
        "labels the roles itself",
        "your own",
        id="role-label",
    ),
    pytest.param(
        BASE + "groups: {all: {labels: {kubernetes.io/x: y}}}\n", (9, 25), "kubelet may not", "", id="own-label"
    ),
    pytest.param(BASE + "groups: {all: {taints: [a=b]}}\n", (9, 25), "not a taint", "NoSchedule", id="taint"),
    pytest.param(BASE + "groups: {all: {taints: [{key: a}]}}\n", (9, 25), "must be a string", "", id="taint-type"),
    # groups
    pytest.param(BASE + "groups: {x: {hosts: [cp4]}}\n", (9, 22), "not a host", "mean 'cp", id="group-host"),
    pytest.param(BASE + "groups: {x: {hosts: ['q*']}}\n", (9, 22), "not a host", "cp1", id="group-pattern"),
    pytest.param(BASE + "groups: {all: {hosts: [w1]}}\n", (9, 16), "every host", "remove", id="group-all"),
    # ssh
    pytest.param(BASE + "ssh: {port: 65536}\n", (9, 13), "at most 65535", "", id="port"),
    pytest.param(BASE + "ssh: {user: ''}\n", (9, 13), "must not be empty", "", id="user"),
    pytest.param(BASE + "ssh: {host_keys: no}\n", (9, 18), "strict or accept-new", "", id="host-keys"),
    pytest.param(BASE + "ssh: {jump: [a b]}\n", (9, 14), "not a jump host", "[user@]host", id="jump"),
    pytest.param(BASE + "ssh: {jump: 'a:99999'}\n", (9, 13), "not a jump host", "", id="jump-port"),
    pytest.param(BASE + "ssh: {identity_file: none}\n", (9, 22), "No such file", "relative", id="key"),
    pytest.param(BASE + "ssh: {identity_file: .}\n", (9, 22), "is a directory", "", id="key-directory"),
    pytest.param(BASE + "ssh: {identity_file: \"a\\0b\"}\n", (9, 22), "embedded null", "", id="null-byte"),
    pytest.param(BASE + "ssh: {known_hosts: none}\n", (9, 20), "No such file", "", id="known-hosts"),
    pytest.param(BASE + "ssh: {config_file: none}\n", (9, 20), "No such file", "", id="config"),
    pytest.param(BASE + "ssh: {sudo_password: hunter2}\n", (9, 22), "does not belong", "{env: NAME}", id="password"),
    pytest.param(BASE + "ssh: {sudo_password: {env: A, file: B}}\n", (9, 7), "one source", "", id="sources"),
    pytest.param(BASE + "ssh: {sudo_password: {env: NOT_SET}}\n", (9, 28), "not set", "export", id="variable"),
    pytest.param(BASE + "ssh: {sudo: none, sudo_password: prompt}\n", (9, 1), "does not use", "remove", id="unused"),
    # network
    pytest.param(BASE + "network: {pods: 10.0.0.0/8}\n", (9, 1), "overlaps", "do not overlap", id="pods-services"),
    pytest.param(
        BASE + "network: {former_pods: [10.96.0.0/12]}\n", (9, 25), "overlaps", "migrate the pods", id="former-pods"
    ),
    pytest.param(
        BASE + "network: {former_cni: flannel}\n", (9, 23), "already network.cni", "remove it", id="former-cni"
    ),
    pytest.param(
        BASE + "network: {services: 10.244.9.0/24}\n", (9, 21), "overlaps", "do not overlap", id="services-pods"
    ),
    pytest.param(BASE + "network: {pods: 127.0.0.0/16}\n", (9, 17), "loopback", "10.0.0.0/8", id="pods-loopback"),
    pytest.param(BASE + "network: {services: 10.0.0.0/29}\n", (9, 21), "between /12 and /28", "tenth", id="tiny"),
    pytest.param(BASE + "network: {services: 11.0.0.0/8}\n", (9, 21), "between /12 and /28", "", id="vast"),
    pytest.param(
        BASE + FORMER.format("10.96.0.0/16"), (9, 29), "already network.services", "remove it", id="former-now"
    ),
    pytest.param(
        BASE + FORMER.format("10.96.8.0/24"), (9, 29), "starts at another address", "does not overlap", id="former-part"
    ),
    pytest.param(
        BASE + FORMER.format("10.244.0.0/20"), (9, 29), "overlaps the pod CIDR", "do not overlap", id="former-pods"
    ),
    pytest.param(BASE + FORMER.format("10.97.0.0/16") + DENIES, (9, 11), "DenyService", "remove it", id="denied"),
    pytest.param(BASE + FORMER.format("198.18.0.0/16"), (2, 59), "former_services", "no Service", id="former-vip"),
    pytest.param(BASE + "network: {pods: 10.244.0.0/25}\n", (9, 1), "larger than the pod CIDR", "25", id="node-range"),
    pytest.param(BASE + "network: {pods: 10.244.0.0/22}\n", (9, 17), "4 node CIDRs", "node_prefix", id="few-ranges"),
    pytest.param(BASE + "network: {pods: 16.0.0.0/7}\n", (9, 1), "cannot be split", "/23", id="many-ranges"),
    pytest.param(BASE + "network: {node_ports: a-b}\n", (9, 23), "expected format", "30000-32767", id="ports-text"),
    pytest.param(BASE + "network: {node_ports: 9-5}\n", (9, 23), "not a port range", "30000", id="ports-order"),
    pytest.param(BASE + "network: {node_ports: 2380-2400}\n", (9, 23), "the port of etcd", "", id="ports-taken"),
    pytest.param(BASE.replace("0.21", "5.2") + "network: {hosts: [198.18.0.0/24]}\n", (7, 17), "outside", "", id="o"),
    pytest.param(BASE + "network: {hosts: [198.18.0.0/16, 10.96.1.0/24]}\n", (9, 34), "overlaps", "", id="subnet"),
    pytest.param(BASE.replace("0.100", "0.11"), (2, 59), "the address of cp1", "a separate address", id="vip-taken"),
    pytest.param(BASE.replace("198.18.0.100", "198.81.0.100"), (2, 59), "not in the subnet", "network.hosts", id="far"),
    pytest.param(
        BASE.replace("198.18.0.100", "10.96.0.5"), (2, 59), "is inside network.services", "", id="vip-service"
    ),
    pytest.param(BASE.replace("198.18.0.100", "255.255.255.255"), (2, 59), "reserved", "", id="vip-broadcast"),
    # proxy
    pytest.param(BASE + "proxy: {http: 'https://p:3128'}\n", (9, 15), "not https", "http://p:3128", id="tls"),
    pytest.param(BASE + "proxy: {http: 'http://p:x'}\n", (9, 15), "not a valid URL", "", id="proxy-port"),
    pytest.param(BASE + "proxy: {http: 'http://u:hunter2@p'}\n", (9, 15), "do not belong", "username", id="login"),
    pytest.param(BASE + "proxy: {http: p, username: u}\n", (9, 1), "needs both", "", id="half-a-login"),
    pytest.param(
        BASE + "proxy: {http: p, username: u, password: prompt}\n", (9, 41), "does not", "{env: NAME}", id="prompt"
    ),
    pytest.param(BASE + "proxy: {no_proxy: [a]}\n", (9, 1), "no proxy URL is set", "http:", id="no-proxy-at-all"),
    pytest.param(BASE + "proxy: {http: p, no_proxy: '10.1.*'}\n", (9, 28), "neither", "10.1.0.0/16", id="stars"),
    pytest.param(BASE + "proxy: {http: p, no_proxy: ['http://a']}\n", (9, 29), "neither", "", id="no-domain"),
    pytest.param(BASE + "proxy: {http_proxy: p}\n", (9, 9), "unknown key", "mean 'http'", id="kubesprays-key"),
    # what other programs read
    pytest.param(BASE + "host: {journal_max_use: 5 %}\n", (9, 25), "expected format", "such as 1G", id="size"),
    pytest.param(BASE + "host: {sysctls: {vm.x=1: 1}}\n", (9, 18), "not a kernel setting", "sysctl", id="sysctl"),
    pytest.param(BASE + "host: {sysctls: {vm.x: yes}}\n", (9, 24), "does not accept", "write 1", id="switch"),
    pytest.param(BASE + "artifacts: {mirror: a/b}\n", (9, 21), "not a valid URL", "file:///PATH", id="release-mirror"),
    pytest.param(BASE + "keepalived: {interface: eth0 eth1}\n", (9, 25), "not a network interface", "", id="interface"),
    pytest.param(BASE.replace("{vip: 198.18.0.100}", "{address: 10.0.0.256}"), (2, 63), "not an IPv4", "", id="number"),
    # settings
    pytest.param(BASE + "etcd: {election_ms: 400}\n", (9, 21), "5 heartbeats", "at least 500", id="election"),
    pytest.param(
        BASE + "certificates: {days: 30}\n", (9, 1), "always be due for renewal", "less than 30", id="renewal"
    ),
    pytest.param(BASE + "certificates: {days: 4000}\n", (9, 22), "outlive", "", id="lifetime"),
    pytest.param(
        BASE + "registry: {port: 6443, users: {ci: {file: p}}}\n", (9, 18), "the port of the API", "5000", id="port"
    ),
    pytest.param(
        BASE + "registry: {backup: true, users: {ci: {file: p}}}\n", (9, 20), "no target", "recipients", id="no target"
    ),
    pytest.param(BASE + "registry: {users: {'a:b': {file: p}}}\n", (9, 20), "not a user name", "letters", id="user"),
    pytest.param(BASE + "containerd: {registries: {r: {username: u}}}\n", (9, 27), "needs both", "", id="registry"),
    pytest.param(
        BASE + "containerd: {registries: {_default: {username: u, password_file: p}}}\n",
        (9, 27),
        "sent to every registry",
        "name the registry",
        id="credentials-for-all",
    ),
    pytest.param(
        BASE + "containerd: {registries: {r: {mirrors: ['ftp://m']}}}\n", (9, 41), "not a valid URL", "https",
        id="mirror",
    ),
]  # fmt: skip


@pytest.mark.parametrize(("text", "place", "message", "hint"), WRONG)
def test_single_error(loader: InventoryLoader, text: str, place: tuple[int, int], message: str, hint: str) -> None:
    found = loader.problems(text)
    problem = found[0]
    assert message in problem.message
    assert (problem.line, problem.column) == place
    assert hint in (problem.hint or "")
    assert problem.file == str(loader.file)


def test_only_an_optional_key_is_advised_to_be_removed(loader: InventoryLoader) -> None:
    assert loader.problem(BASE.replace("demo", "")).hint == "give it a value"
    assert loader.problem(BASE + "etcd: {election_ms: }\n").hint == "remove the key, or give it a value"


def test_baseline_inventory_is_valid(loader: InventoryLoader) -> None:
    loader.load(BASE)


def test_all_errors_are_reported_together(loader: InventoryLoader) -> None:
    text = (
        HEAD.replace("1.36.4", "1.0.0")
        + "etcd: {election_ms: 1, heartbeat_ms: 100}\nfoo: 1\nnetwork: {pods: 198.18.0.0/24}\n"
        + HOSTS.replace("[worker]}\n  w2", "[wroker]}\n  w2").replace(".12,", ".11,")
    )
    found = [(problem.line, problem.message.split(":")[0]) for problem in loader.problems(text)]
    assert found == [
        (2, "cluster.kubernetes"),
        (2, "cluster.endpoint.vip"),
        (3, "etcd.election_ms"),
        (4, "foo"),
        (5, "network.pods"),
        (7, "hosts.cp1.address"),
        (8, "hosts.cp2.address"),
        (8, "hosts.cp2.address"),
        (9, "hosts.cp3.address"),
        (10, "hosts.w1.roles.0"),
        (11, "hosts.w2.address"),
    ]


def test_malformed_sections_cause_no_false_alarms(loader: InventoryLoader) -> None:
    # With cp2 unreadable there would be two control-plane hosts left, and the group's member would be missing.
    text = BASE.replace("address: 198.18.0.12", "address: x") + "groups: {g: {hosts: [cp2]}}\n"
    assert [problem.message.split(":")[0] for problem in loader.problems(text)] == ["hosts.cp2.address"]


def test_misspelled_key_is_not_also_reported_missing(loader: InventoryLoader) -> None:
    problem = loader.problem(BASE.replace("w1: {address", "w1: {adress"))
    assert problem.message == "hosts.w1.adress: unknown key"
    assert problem.hint == "did you mean 'address'?"


def test_inline_password_is_not_shown(loader: InventoryLoader) -> None:
    for text in (
        BASE + "ssh: {sudo_password: hunter2}\n",
        BASE + "ssh: {password: hunter2}\n",
        BASE + "ssh: {password: [hunter2]}\n",
        BASE + "containerd: {registries: {r: {password: hunter2, foo: 1}}}\n",
        BASE + "containerd: {registries: {r: {username: u, password_file: {x: hunter2}}}}\n",
        BASE + "containerd: {registries: {r: {mirrors: ['ftp://u:hunter2@m.example']}}}\n",
        BASE + "proxy: {http: 'http://u:hunter2@p'}\n",
        BASE + "proxy: {http: 'socks5://u:hunter2@p'}\n",
        BASE + "proxy: {http: p, username: u, password: hunter2}\n",
    ):
        for problem in loader.problems(text):
            assert "hunter2" not in f"{problem.message} {problem.hint} {problem.excerpt}"


def test_credentials_for_several_mirrors_get_a_warning(loader: InventoryLoader) -> None:
    (loader.directory / "p").touch(mode=0o600)
    text = BASE + "containerd: {registries: {r: {mirrors: [a, b], username: u, password_file: p}}}\n"
    assert "a, b all get these credentials" in loader.warning(text)


def test_one_etcd_host_for_two_control_plane_hosts_gets_a_warning(loader: InventoryLoader) -> None:
    text = HEAD + members(2) + "  w: {address: 198.18.0.9, roles: [worker, etcd]}\n"
    assert "etcd runs only on w" in loader.warning(text)


def test_containerd_1_gets_a_warning(loader: InventoryLoader) -> None:
    assert "too old" in loader.warning(BASE + "artifacts: {versions: {containerd: 1.7.27}}\n")


def test_circular_jumps(loader: InventoryLoader) -> None:
    text = BASE.replace("11, roles: [control-plane]", "11, roles: [control-plane], ssh: {jump: w1}").replace(
        "21, roles: [worker]", "21, roles: [worker], ssh: {jump: cp1}"
    )
    assert "form a loop" in loader.problem(text).message


def test_two_hosts_with_the_same_ssh_address(loader: InventoryLoader) -> None:
    text = BASE.replace("21, roles", "21, ssh_address: gate, roles").replace(
        "22, roles", "22, ssh_address: gate, roles"
    )
    assert "gate port 22 is already the SSH address of w1" in loader.problem(text).message
    loader.load(
        text.replace(
            "ssh_address: gate, roles: [worker]}\n", "ssh_address: gate, ssh: {port: 23}, roles: [worker]}\n", 1
        )
    )


def test_secret_files_are_private(loader: InventoryLoader) -> None:
    for name in ("sudo", "registry", "key"):
        (loader.directory / name).touch(mode=0o644)
        os.chmod(loader.directory / name, 0o644)  # noqa: PTH101 - the umask may have been strict
    text = (
        BASE + "ssh: {user: a, identity_file: key, sudo_password: {file: sudo}}\n"
        "containerd: {registries: {r: {username: u, password_file: registry}}}\n"
    )
    found = loader.problems(text)
    assert [problem.hint for problem in found] == [
        f"chmod 600 {loader.directory / name}" for name in ("sudo", "registry")
    ]
    assert "can be read by others" in loader.notes[0].text


def test_local_file_checks_can_be_skipped(loader: InventoryLoader) -> None:
    text = BASE + "ssh: {identity_file: none, known_hosts: none, sudo_password: {env: NOT_SET}}\n"
    loader.problems(text)
    loader.load(text, local=False)


def test_public_key_selects_a_key_in_the_agent(loader: InventoryLoader) -> None:
    (loader.directory / "id.pub").write_text("ssh-ed25519 AAAA")
    (loader.directory / "id.pub").chmod(0o644)
    loader.load(BASE + "ssh: {identity_file: id.pub}\n")
    assert loader.notes == []


def test_known_hosts_may_be_missing_with_accept_new(loader: InventoryLoader) -> None:
    loader.load(BASE + "ssh: {known_hosts: none, host_keys: accept-new}\n")


def test_any_version_without_a_catalogue(loader: InventoryLoader) -> None:
    loader.load(BASE.replace("1.36.4", "9.9.9"), known=None)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (BASE.replace("198.18.0.100", "198.18.7.100"), "may not be in the subnet"),
        (BASE.replace("endpoint: {vip: 198.18.0.100}", "endpoint: {}") + "keepalived: {router_id: 7}\n", "keepalived"),
        (BASE + "network: {cni: none}\nflannel: {port: 8473}\n", "network.cni is none"),
        (BASE + "network: {node_prefix: 26}\n", "62 addresses for 110 pods"),
        (BASE + "etcd: {quota_bytes: 9000000000}\n", "slow"),
        (BASE + "etcd: {auto_compaction: 24h}\n", "the last 5 minutes"),
        (BASE + "groups: {empty: {}}\n", "no hosts"),
        (HEAD + members(1) + "  e: {address: 198.18.0.81, roles: [etcd], labels: {a: b}}\n" + WORKER, "no effect"),
        (HEAD + members(9) + "  w1: {address: 198.18.0.99, roles: [worker]}\n", "9 etcd members are more than"),
        (BASE + "containerd: {registries: {'https://r.example/v1/': {insecure: true}}}\n", "write r.example"),
        (BASE + "containerd: {registries: {index.docker.io: {insecure: true}}}\n", "write docker.io"),
        (BASE + "containerd: {registries: {a: {mirrors: [b:5000]}, b: {insecure: true}}}\n", "write 'b:5000'"),
    ],
)  # fmt: skip
def test_risky_settings_get_a_warning(loader: InventoryLoader, text: str, words: str) -> None:
    warning = loader.warning(text)
    assert words in warning
    assert warning.startswith(f"{loader.file}:")


@pytest.mark.parametrize(
    "extra",
    [
        "network: {hosts: [198.18.0.0/24]}",
        "network: {node_prefix: 26}\nkubelet: {config: {maxPods: 30}}",
        "network: {pods: 10.244.0.0/21}",
        "network: {services: 10.97.0.0/28}",
        "network: {services: 172.16.0.0/12, pods: 10.0.0.0/8}",
        "network: {services: 10.96.0.0/12, former_services: [10.96.0.0/16]}",
        "groups: {all: {labels: {topology.kubernetes.io/zone: a, node.kubernetes.io/x: b, gpu: true}}}",
        "groups: {all: {taints: ['a:NoExecute', 'example.com/a=b:PreferNoSchedule']}}",
        "containerd: {registries: {'r.example:5000': {mirrors: ['https://m.example'], insecure: true}}}",
        "proxy: {http: 'proxy.example:3128', no_proxy: 'a, .b.example, *.c, 10.1.2.3:80, 10.0.0.0/8'}",
        "containerd: {registries: {_default: {mirrors: [m.example]}, m.example: {insecure: true}}}",
    ],
)
def test_unusual_but_valid_settings(loader: InventoryLoader, extra: str) -> None:
    loader.load(f"{BASE}{extra}\n")
    assert loader.notes == []


def test_network_hosts_allows_a_vip_in_another_subnet(loader: InventoryLoader) -> None:
    text = BASE.replace("198.18.0.100", "10.1.0.100")
    loader.problems(text)
    loader.load(text + "network: {hosts: [198.18.0.0/24, 10.1.0.0/24]}\n")
    assert loader.notes == []


def test_a_thousand_hosts_load_quickly(loader: InventoryLoader) -> None:
    names = [f"w{n}" for n in range(1000)]
    hosts = "".join(
        f"  {name}: {{address: 198.18.{n // 250 + 1}.{n % 250 + 1}, roles: [worker]}}\n" for n, name in enumerate(names)
    )
    text = BASE + hosts.replace("  w1:", "  w1000:").replace("  w2:", "  w1001:")
    text += f"network: {{pods: 10.240.0.0/12}}\ngroups: {{g: {{hosts: [{', '.join(names[3:])}]}}}}\n"
    with at_most_calls(3_000_000):
        assert len(loader.load(text).hosts) == 1005


def test_relative_files_are_looked_up_beside_the_inventory(
    loader: InventoryLoader, monkeypatch: pytest.MonkeyPatch
) -> None:
    (loader.directory / "id").touch(mode=0o600)
    monkeypatch.chdir(Path("/"))
    loader.load(BASE + "ssh: {identity_file: id}\n")
