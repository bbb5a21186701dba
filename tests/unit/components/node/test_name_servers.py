"""A host's name servers, for each kind of resolver, and the resolv.conf that its pods get."""

from dataclasses import dataclass, field, replace
from ipaddress import IPv4Address
from pathlib import Path, PurePosixPath

import pytest

from kbootstrap.components.node.name_servers import PodNameServers, name_servers
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.network.resolver import Resolver
from kbootstrap.facts.system.paths import PathStat, PathState
from kbootstrap.model.sections.settings import Settings
from kbootstrap.steps.command import Command
from kbootstrap.steps.file import File, Link
from kbootstrap.steps.step import Change
from kbootstrap.transport.connection import Result
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.local_host import shell

OWN = "etc/resolv.conf"
STUB = "nameserver 127.0.0.53\noptions edns0 trust-ad\nsearch example.com\n"
LOOPBACK = "search example.com corp.example.com\nnameserver 127.0.0.1\noptions timeout:2\n"
REST = "search example.com corp.example.com\noptions timeout:2\n"
POD_LIST = PurePosixPath("/etc/kubernetes/resolv.conf")
HOST = IPv4Address("198.18.0.21")


@dataclass(frozen=True)
class Case:
    """A host's files, unbound's response, and the pods' expected resolv.conf: a link target or its content."""

    name: str
    files: dict[str, str]
    expected: str
    forwards: str = ""
    dnsmasq: bool = field(default=True, kw_only=True)

    def __str__(self) -> str:
        return self.name


CASES = [
    Case("servers of the network", {OWN: "nameserver 10.0.0.2\n"}, "/etc/resolv.conf"),
    Case("metadata servers of clouds", {OWN: "nameserver 169.254.169.254\n"}, "/etc/resolv.conf"),
    Case(
        "systemd-resolved",
        {OWN: STUB, "run/systemd/resolve/resolv.conf": "nameserver 10.0.0.2\nsearch .\n"},
        "/run/systemd/resolve/resolv.conf",
    ),
    Case(
        "systemd-resolved without a server",
        {OWN: STUB, "run/systemd/resolve/resolv.conf": "# No DNS servers known.\nsearch .\n"},
        "nameserver 198.18.0.21\noptions edns0 trust-ad\nsearch example.com\n",
    ),
    Case(
        "dnsmasq with servers in its configuration",
        {OWN: LOOPBACK, "etc/dnsmasq.d/local.conf": "server=/corp/10.9.9.9\nserver=10.0.0.2\n server=10.0.0.3#53\n"},
        f"nameserver 10.0.0.2\nnameserver 10.0.0.3\n{REST}",
    ),
    Case(
        "dnsmasq with a list of its own",
        {OWN: LOOPBACK, "etc/dnsmasq.conf": "resolv-file=/etc/upstream\n", "etc/upstream": "nameserver 10.0.0.2\n"},
        f"nameserver 10.0.0.2\n{REST}",
    ),
    Case(
        "dnsmasq and resolvconf",
        {OWN: LOOPBACK, "run/dnsmasq/resolv.conf": "nameserver 10.0.0.2\n"},
        f"nameserver 10.0.0.2\n{REST}",
    ),
    Case(
        "unbound that forwards, and the configuration of a dnsmasq that does not run",
        {OWN: LOOPBACK, "etc/dnsmasq.conf": "server=10.9.9.9\n"},
        f"nameserver 10.0.0.2\nnameserver 10.0.0.3\n{REST}",
        "corp.example. IN forward 10.8.8.8\n. IN forward +i 10.0.0.2 10.0.0.3 2001:db8::1",
        dnsmasq=False,
    ),
    Case(
        "NetworkManager's dnsmasq",
        {OWN: LOOPBACK.replace(".0.1", ".1.1"), "run/NetworkManager/no-stub-resolv.conf": "nameserver 10.0.0.2\n"},
        f"nameserver 10.0.0.2\n{REST}",
    ),
    Case(
        "resolvconf",
        {
            OWN: LOOPBACK,
            "run/resolvconf/interface/lo.unbound": "nameserver 127.0.0.1\n",
            "run/resolvconf/interface/eth0.inet": "nameserver 10.0.0.2\n",
        },
        f"nameserver 10.0.0.2\n{REST}",
    ),
    Case("a resolver that asks nobody knows whom", {OWN: LOOPBACK}, f"nameserver 198.18.0.21\n{REST}"),
    Case(
        "a resolver on the host and servers behind it",
        {OWN: "nameserver 127.0.0.1\nnameserver 10.0.0.2\n"},
        "nameserver 10.0.0.2\n",
    ),
    Case(
        "more servers than anybody asks, and those that pods reach come last",
        {OWN: "".join(f"nameserver {one}\n" for one in ("2a01::1", "2a01::2", "fe80::1%eth0", "10.0.0.2", "10.0.0.3"))},
        "nameserver 10.0.0.2\nnameserver 10.0.0.3\n",
    ),
    Case("IPv6 beside IPv4", {OWN: "nameserver 2a01::1\nnameserver 10.0.0.2\n"}, "/etc/resolv.conf"),
    Case("no server at all", {OWN: "# nothing\n"}, "nameserver 198.18.0.21\n"),
    Case("no resolv.conf", {}, "nameserver 198.18.0.21\n"),
]


def read(case: Case, directory: Path) -> Facts:
    """Reads the host's files with the fact's own script."""
    programs = {"bin/systemctl": "true" if case.dnsmasq else "false", "bin/unbound-control": f"echo '{case.forwards}'"}
    for name, content in {**programs, **case.files}.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(content.replace("=/etc/", f"={directory}/etc/"))
        (directory / name).chmod(0o755)
    script = Resolver().command.replace(" /etc/", f" {directory}/etc/").replace(" /run/", f" {directory}/run/")
    return Facts({Resolver(): Resolver().value(shell(f"PATH={directory}/bin:$PATH\n{script}").stdout)})


def due(seen: Facts, now: PathStat) -> Change | None:
    return PodNameServers(POD_LIST, HOST).diff(seen.merged(Facts({PathState(POD_LIST): now})), frozenset())


@pytest.mark.parametrize("case", CASES, ids=str)
def test_pods_get_reachable_name_servers(case: Case, tmp_path: Path) -> None:
    seen = read(case, tmp_path)
    change = due(seen, PathStat("absent"))
    assert change is not None
    linked = case.expected.startswith("/")
    wanted = Link(POD_LIST, case.expected) if linked else File(POD_LIST, case.expected.encode())
    assert change == wanted.diff(Facts({PathState(POD_LIST): PathStat("absent")}), frozenset())


def test_a_working_resolv_conf_is_kept(tmp_path: Path) -> None:
    linked = PathStat("link", 0o777, "root", "root", target="/etc/resolv.conf")
    assert due(read(CASES[0], tmp_path), linked) is None


def test_a_configured_resolv_conf_is_left_alone() -> None:
    given = Settings.model_validate({"kubelet": {"config": {"resolvConf": "/etc/pods.conf"}}})
    assert name_servers(ctx(replace(TOPOLOGIES["vip"], settings=given), "w1")) == []


@pytest.mark.parametrize(
    ("given", "restarts"),
    [
        ("search a\nnameserver 127.0.0.1\n", True),
        ("search a\n", True),
        ("nameserver 127.0.0.1\nnameserver 10.0.0.2\n", False),
        ("nameserver 10.0.0.2\n", False),
        (None, False),
    ],
)
def test_coredns_restarts_if_it_has_no_upstream_server(given: str | None, restarts: bool, tmp_path: Path) -> None:
    [restart] = [step for step in name_servers(ctx(TOPOLOGIES["vip"], "w1")) if isinstance(step, Command)]
    if given is not None:
        (tmp_path / "pod1").mkdir()
        (tmp_path / "pod1/resolv.conf").write_text(given)
    crictl = f"crictl() {{ [ $1 = pods ] && echo pod1 || echo $* >>{tmp_path}/asked; }}\n"

    def here(script: str) -> Result:
        return shell(crictl + script.replace("/var/lib/containerd/io.containerd.grpc.v1.cri/sandboxes", str(tmp_path)))

    assert here(restart.unless).ok is not restarts
    if restarts:
        assert here(f"set -eu\n{restart.script}").ok
        assert (tmp_path / "asked").read_text() == "--timeout=60s stopp pod1\n"
