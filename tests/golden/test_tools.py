"""Check rendered files with the real tools: systemd, nginx, keepalived, nft and shellcheck."""

import re
import socket
from collections.abc import Iterator, Sequence
from pathlib import Path, PurePosixPath

import pytest

import kbootstrap
from kbootstrap.checks.catalogue import CHECKS, CheckContext
from kbootstrap.components.control_plane import etcd
from kbootstrap.components.endpoint import edge, fitness, keepalived, nginx
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.components.etcd import joining, leaving
from kbootstrap.components.node import flannel
from kbootstrap.components.service import UNIT_DIRECTORY
from kbootstrap.components.shell import scripts as shell_scripts
from kbootstrap.drills.faults.members import rejoin_script
from kbootstrap.facts.fact import Facts, group_by_class
from kbootstrap.health.preflight.checks import preflight_facts
from kbootstrap.health.status.status import all_facts
from kbootstrap.operations.runner.stages import applicable_checks
from kbootstrap.pki.issue import issue_certificate
from kbootstrap.pki.spec import CertificateSpec
from kbootstrap.steps.file import File
from tests.support.golden.bare import bare
from tests.support.golden.contexts import NOW, SHOWN, TOPOLOGIES, pki, steps
from tests.support.golden.tools import needs, place, run

HOSTS = [(topology, name) for topology, names in SHOWN.items() for name in names]
SHEBANG = re.compile(rb"^#!/bin/(ba)?sh\n")


def files(topology: str, name: str) -> list[File]:
    """All files that components write to a host."""
    return [step for _, wanted in steps(TOPOLOGIES[topology], name) for step in wanted if isinstance(step, File)]


def all_files() -> dict[bytes, File]:
    """The distinct files of all topologies."""
    return {file.content: file for topology, name in HOSTS for file in files(topology, name)}


@needs("systemd-analyze")
@pytest.mark.parametrize(("topology", "name"), HOSTS)
def test_systemd_accepts_the_units(topology: str, name: str, tmp_path: Path) -> None:
    units = [file for file in files(topology, name) if file.path.parent == UNIT_DIRECTORY]
    assert units
    for unit in units:
        place(tmp_path, unit.path, unit.content)
        for binary in re.findall(r"^Exec\w+=\+?(/\S+)", unit.content.decode(), re.MULTILINE):
            place(tmp_path, PurePosixPath(binary), b"#!/bin/sh\n", 0o755)
    for target in (
        "network-online",
        "multi-user",
        "sysinit",
        "basic",
        "shutdown",
        "sockets",
        "timers",
        "paths",
        "slices",
    ):
        place(tmp_path, UNIT_DIRECTORY / f"{target}.target", b"[Unit]\nDescription=there\n")
    output = run("systemd-analyze", "verify", "--man=no", f"--root={tmp_path}", *(unit.path.name for unit in units))
    assert output == ""


@needs("systemd-analyze")
def test_systemd_would_refuse_a_wrong_unit(tmp_path: Path) -> None:
    place(tmp_path, UNIT_DIRECTORY / "wrong.service", b"[Service]\nExecStart=relative\nRestart=sometimes\n")
    with pytest.raises(AssertionError, match=r"wrong\.service"):
        run("systemd-analyze", "verify", "--man=no", f"--root={tmp_path}", "wrong.service")


@needs("nginx")
@pytest.mark.parametrize(("topology", "name"), HOSTS)
def test_nginx_accepts_its_configuration(topology: str, name: str, tmp_path: Path) -> None:
    found = {file.path: file for file in files(topology, name)}
    if nginx.CONFIG in found:
        run("nginx", "-t", "-c", str(local(found[nginx.CONFIG], found[endpoint.SERVERS], tmp_path)))


@pytest.mark.slow  # needs root
@needs("nginx")
@pytest.mark.parametrize("name", SHOWN["applications"])
def test_nginx_accepts_the_applications(name: str, tmp_path: Path) -> None:
    config = next(file for file in files("applications", name) if file.path == edge.CONFIG)
    output = run("nginx", "-t", "-c", str(local_edge(config, tmp_path)))
    assert "warn" not in output


@needs("nginx")
def test_nginx_would_refuse_an_application_without_upstream(tmp_path: Path) -> None:
    config = next(file for file in files("applications", "lb1") if file.path == edge.CONFIG)
    wrong = File(config.path, config.content.replace(b"proxy_pass app_queue", b"proxy_pass app_nobody"))
    with pytest.raises(AssertionError, match="app_nobody"):
        run("nginx", "-t", "-c", str(local_edge(wrong, tmp_path)))


def local_edge(config: File, directory: Path) -> Path:
    """A configuration of applications that can be tested here, with a certificate for all of them."""
    certificate, key = issue_certificate(
        pki().kubernetes, CertificateSpec("edge", names=("edge",), server=True), NOW, 30
    )
    (directory / "edge.crt").write_bytes(certificate)
    (directory / "edge.key").write_bytes(key)
    text = config.content.decode().replace(str(edge.RUNTIME), str(directory)).replace(str(edge.LOGS), str(directory))
    text = re.sub(rf"{edge.DIRECTORY}/\S+\.(crt|key)", rf"{directory}/edge.\1", text)
    text = re.sub(r"listen (198\.18|127\.0)\.0\.(\d+):(\d+)", r"listen 127.18.0.\2:2\3", text)
    text = re.sub(r"\n\nhttp \{", f"\n\nhttp {{\n{temporary_directories(directory)}", text)
    file = directory / config.path.name
    file.write_text(re.sub(r"^(user|worker_rlimit_nofile) .*\n", "", text, flags=re.MULTILINE))
    return file


def temporary_directories(directory: Path) -> str:
    """Directives for an unprivileged nginx, which cannot write to /var."""
    kinds = ("client_body", "proxy", "fastcgi", "uwsgi", "scgi")
    return "".join(f"  {kind}_temp_path {directory}/{kind};\n" for kind in kinds)


def local(config: File, servers: File, directory: Path) -> Path:
    """A configuration that can be tested here: addresses that every machine has, and ports that are free."""
    (directory / "servers").write_bytes(servers.content.replace(b"198.18.0.", b"127.18.0."))
    text = config.content.decode().replace(str(nginx.RUNTIME), str(directory))
    text = text.replace(str(endpoint.UPSTREAM_LIST), str(directory / "servers"))
    text = (
        re.sub(r"198\.18\.0\.(\d+):(5000|644[35])", r"127.18.0.\1:3\2", text)
        .replace("127.0.0.1:5000", "127.0.0.1:35000")
        .replace(":6443", ":36443")
        .replace(":6444", ":36444")
    )
    text = re.sub(r"\[2001:2::\w+\]", "[::1]", text)
    file = directory / config.path.name
    file.write_text(re.sub(r"^(user|worker_rlimit_nofile) .*\n", "", text, flags=re.MULTILINE))
    return file


@needs("nginx")
def test_nginx_would_refuse_a_wrong_configuration(tmp_path: Path) -> None:
    found = {file.path: file for file in files("vip", "cp1")}
    config, servers = found[nginx.CONFIG], found[endpoint.SERVERS]
    wrong = File(config.path, config.content.replace(b"proxy_pass apiservers", b"proxy_pass nobody"))
    with pytest.raises(AssertionError, match="nobody"):
        run("nginx", "-t", "-c", str(local(wrong, servers, tmp_path)))


@pytest.mark.slow  # needs root
@needs("keepalived")
@pytest.mark.parametrize(("topology", "name"), HOSTS)
def test_keepalived_accepts_its_configuration(topology: str, name: str, tmp_path: Path) -> None:
    found = {file.path: file for file in files(topology, name)}
    if keepalived.CONFIG in found:
        file = tmp_path / "keepalived.conf"
        file.write_text(keepalived_text(found[keepalived.CONFIG], tmp_path / "interfaces.conf"))
        assert run("keepalived", "--config-test", f"--use-file={file}") == ""


def keepalived_text(config: File, included: Path) -> str:
    """With interfaces that only the included file names correctly: one of this machine, other than the loopback."""
    interface = next((name for _, name in socket.if_nameindex() if name != "lo"), None)
    if interface is None:
        pytest.skip("this machine has no network interface")
    text = re.sub(r"^(\$\w+)=.*", r"\1=renamed0", config.content.decode(), flags=re.MULTILINE)
    included.write_text("".join(f"{name}={interface}\n" for name in re.findall(r"^\$\w+", text, re.MULTILINE)))
    return re.sub(r"dev \w+", f"dev {interface}", text).replace(str(keepalived.CURRENT_LINKS), str(included))


@needs("keepalived")
def test_keepalived_would_refuse_a_wrong_configuration(tmp_path: Path) -> None:
    config = next(file for file in files("vip", "cp1") if file.path == keepalived.CONFIG)
    file = tmp_path / "keepalived.conf"
    file.write_text(
        keepalived_text(config, tmp_path / "interfaces.conf").replace("virtual_router_id 100", "virtual_router_id 300")
    )
    with pytest.raises(AssertionError, match="300"):
        run("keepalived", "--config-test", f"--use-file={file}")


@pytest.mark.slow  # needs root
@needs("nft")
def test_nft_accepts_the_rules(tmp_path: Path) -> None:
    rules = next(file for file in files("lvs-nat", "lb1") if file.path == keepalived.MASQUERADE)
    (tmp_path / "rules").write_bytes(rules.content)
    run("nft", "--check", "--file", str(tmp_path / "rules"))


@needs("shellcheck")
def test_shellcheck_accepts_the_scripts(tmp_path: Path) -> None:
    scripts = [file for content, file in all_files().items() if SHEBANG.match(content)]
    assert {etcd.GUARD, flannel.CNI_SCRIPT, fitness.ALIVE_SCRIPT, fitness.USEFUL_SCRIPT, endpoint.SCRIPT} <= {
        script.path for script in scripts
    }
    plain = (file.read_bytes() for file in Path(shell_scripts.__file__).parent.glob("*.sh"))
    for number, content in enumerate({*(script.content for script in scripts), *filter(SHEBANG.match, plain)}):
        (tmp_path / str(number)).write_bytes(content)
    # shellcheck cannot read their environment files.
    run("shellcheck", "--exclude=SC1090,SC1091,SC2154", *map(str, tmp_path.iterdir()))


@needs("shellcheck")
def test_shellcheck_accepts_what_steps_run(tmp_path: Path) -> None:
    scripts = {script for topology, name in HOSTS for script in change_scripts(topology, name)}
    assert len(scripts) > 100
    # Each change runs in a subshell of its own (engine/script.py). One long file would take shellcheck minutes.
    files = []
    for number, some in enumerate(batched(sorted(scripts), 20)):
        files.append(tmp_path / f"{number}.sh")
        body = "".join(f"(\n{script}\n)\n" for script in some)
        files[-1].write_text(f"#!/bin/sh\nfetch() {{ :; }}\nfetch a b\n{body}")
    run("shellcheck", "--severity=warning", *map(str, files))


@needs("shellcheck")
def test_shellcheck_accepts_facts_and_checks(tmp_path: Path) -> None:
    scripts = {}
    for topology, name in HOSTS:
        cluster = TOPOLOGIES[topology]
        host = cluster.host(name)
        of_steps = (fact for _, wanted in steps(cluster, name) for step in wanted for fact in step.needs())
        for group in group_by_class((*of_steps, *preflight_facts(cluster, host), *all_facts(cluster, host))):
            kind = type(group[0])
            scripts.setdefault(kind.__name__, "\n".join((*kind.setup(group), kind.script(group))))
        for check in applicable_checks(CheckContext(cluster, host, cluster.hosts), [*CHECKS]):
            scripts |= {check.name: check.test} if isinstance(check.test, str) else {}
    plain = Path(kbootstrap.__file__).parent.rglob("*.sh")
    scripts |= {file.name: file.read_text() for file in plain if file.parent.name not in ("shell", "bundles")}
    assert len(scripts) > 60
    for name, script in scripts.items():
        (tmp_path / name).write_text(script)
    intended = "--exclude=SC2010,SC2034,SC2046,SC2154"  # ls for fixed names, word splitting, variables of other scripts
    run("shellcheck", "--shell=dash", "--severity=warning", intended, *(str(tmp_path / name) for name in scripts))


@needs("shellcheck")
def test_shellcheck_accepts_the_scripts_that_change_etcd_membership(tmp_path: Path) -> None:
    cluster = TOPOLOGIES["vip"]
    host = cluster.host("cp2")
    member = joining.joining_member(cluster, host)
    scripts = {
        "admission": member.admission(),
        "promotion": member.promotion(),
        "rejoin": rejoin_script(cluster, host),
        "leaving": leaving.RemoveMember(etcd.peer_url(host)).diff(Facts({}), frozenset()).script,
    }
    for name, script in scripts.items():
        (tmp_path / name).write_text(script)
    run("shellcheck", "--shell=sh", "--severity=warning", *(str(tmp_path / name) for name in scripts))


def batched(items: Sequence[str], size: int) -> Iterator[Sequence[str]]:
    """Split the items into batches."""
    return (items[start : start + size] for start in range(0, len(items), size))


def change_scripts(topology: str, name: str) -> Iterator[str]:
    """The scripts of all changes on a host that has nothing yet."""
    for _, wanted in steps(TOPOLOGIES[topology], name):
        seen = bare(wanted)
        for step in wanted:
            change = step.diff(seen, frozenset())
            if change is not None:
                yield change.script
