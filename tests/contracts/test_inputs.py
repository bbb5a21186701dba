"""What validation assumes of kubectl, Helm and the daemons, compared with the programs themselves."""

import json
import os
import socket
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest
import yaml

from kbootstrap.model.objects.manifests import ManifestReader, rendered_objects
from kbootstrap.model.validation.chart_files import inline_values_text, values_text
from kbootstrap.pki.create import create_pki
from tests.support.contracts.cached import program, programs
from tests.support.contracts.etcd import command as etcd_command
from tests.support.inventories import BASE, InventoryLoader
from tests.support.settings.daemons import rendered_file
from tests.support.ssh.server import free_port

HEAD = "apiVersion: example.com/v1\nkind: Thing\nmetadata: {name: a}\n"
SCALARS = """
    1234e567 1234e56 1e3 1.10 1.0 .5 -.5e1 +1 0644 08 0o17 0O17 0x1F 0XfF 0b11 -0b11 1_000 _1 1__0 12:30 2026-01-01
    1.2.3 y N yEs Off ~ Null 9223372036854775807 1000000000000000000000000000000 1e-400 0x 1e . +
"""
SPECS = [
    *SCALARS.split(),
    *("!!binary aGk=", "!!int '7'", "!!str 7", "!!float 7", "!custom 7", "!custom {a: 1}", "!!bool 'yes'"),
    *("{a: {p: 1}, a: {q: 2}}", "{a: 1, <<: [{a: 2, b: 2}, {a: 3, b: 3}], b: 4}", "{'<<': 1}", "{a: &k b, *k : 1}"),
]
JSON = (
    '{"apiVersion":"v1","kind":"Thing","metadata":{"name":"NAME"},\n\t"spec":["\\ud83d\\ude00\\/\\ud83d\x7f\x85",1.5]}'
)


def run(*command: str | Path, env: dict[str, str] | None = None) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False, env=env)


@pytest.fixture
def workdir(tmp_path: Path) -> InventoryLoader:
    return InventoryLoader(tmp_path)


@pytest.fixture
def closed_port() -> Iterator[int]:
    """A reserved port on which nothing listens."""
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        yield held.getsockname()[1]


def read_by_kubectl(file: Path, port: int) -> list[object]:
    offline = (f"--kubeconfig={os.devnull}", f"--server=http://127.0.0.1:{port}", f"--cache-dir={file.parent}")
    done = run(program("kubectl"), *offline, "label", "--local", f"--filename={file}", "absent-", "--output=json")
    assert done.returncode == 0, done.stderr
    return [json.loads(f"{text}\n}}")["spec"] for text in done.stdout.split("\n}")[:-1]]


@pytest.mark.parametrize(
    "text",
    [
        HEAD + "spec:\n" + "".join(f"  - {spec}\n" for spec in SPECS),
        JSON.replace("NAME", "a") + JSON.replace("NAME", "b"),
        "---\n# nothing\n---\napiVersion: v1\nkind: Thing\nspec: 1\nmetadata:\n  name: a\n  namespace:\n---\n",
    ],
    ids=["yaml", "json", "nulls"],
)
def test_manifests_are_read_as_kubectl_reads_them(tmp_path: Path, closed_port: int, text: str) -> None:
    (tmp_path / "a.yaml").write_text(text)
    ours = ManifestReader().read(tmp_path / "a.yaml")
    assert ours.problems == []
    assert [item["spec"] for item in ours.objects] == read_by_kubectl(tmp_path / "a.yaml", closed_port)


def test_keys_of_rendered_charts_are_read_as_the_client_library_does(tmp_path: Path, closed_port: int) -> None:
    text = HEAD + "spec: {y: a, 'n': b, off: c, 0x10: d, 1.50: e}\n"
    (tmp_path / "a.yaml").write_text(text)
    assert [rendered_objects(text, "chart")[0]["spec"]] == read_by_kubectl(tmp_path / "a.yaml", closed_port)


def test_helm_accepts_the_values_that_validation_accepts(tmp_path: Path) -> None:
    (tmp_path / "chart/templates").mkdir(parents=True)
    (tmp_path / "chart/Chart.yaml").write_text("apiVersion: v2\nname: a\nversion: 1.0.0\n")
    (tmp_path / "chart/templates/a.yaml").write_text(HEAD + "spec: {{ toJson .Values }}\n")
    texts = ["---\n# nothing\n", "a: 1\na: 2\n---\n", "b: 1\n---\nc: 1.10\n", inline_values_text({"d": "😀"})]
    files = [tmp_path / f"{number}.yaml" for number in range(len(texts))]
    for file, text in zip(files, texts, strict=True):
        file.write_text(text)
        values_text(file)
    values = (f"--values={file}" for file in files)
    done = run(program("helm"), "template", tmp_path / "chart", *values, env={"HOME": str(tmp_path)})
    assert done.returncode == 0, done.stderr
    assert rendered_objects(done.stdout, "chart")[0]["spec"] == {"a": 2, "b": 1, "c": 1.1, "d": "😀"}


def test_the_kubelet_decodes_converted_values_and_ignores_unknown_keys(workdir: InventoryLoader) -> None:
    """The invalid threshold stops the kubelet right after decoding, before it changes this machine."""
    config = "{systemReserved: {cpu: 1}, maxPods: '50', max_pods: 1, imageGCHighThresholdPercent: 200}"
    text = rendered_file(workdir.load(f"{BASE}kubelet: {{config: {config}}}\n"), "kubelet", "config.yaml")
    file = workdir.directory / "config.yaml"
    for kubelet in programs("kubelet").values():
        for content, error in (
            (text, "imageGCHighThresholdPercent (--image-gc-high-threshold) 200"),
            (text.replace("cpu: '1'", "cpu: 1"), "cannot unmarshal number"),
        ):
            file.write_text(content)
            assert error in run(kubelet, f"--config={file}", f"--root-dir={workdir.directory}").stderr


def test_kube_proxy_decodes_converted_values_and_ignores_unknown_keys(workdir: InventoryLoader) -> None:
    config = "{conntrack: {min: '7', tcpCloseWaitTimeout: 0}, ipvs: {strictArp: true}}"
    file, result = workdir.directory / "config.yaml", workdir.directory / "result.yaml"
    file.write_text(
        rendered_file(workdir.load(f"{BASE}kube_proxy: {{config: {config}}}\n"), "kube-proxy", "config.yaml")
    )
    for kube_proxy in programs("kube-proxy").values():
        done = run(kube_proxy, f"--config={file}", f"--write-config-to={result}")
        assert done.returncode == 0, done.stderr
        decoded = yaml.safe_load(result.read_text())
        assert (decoded["conntrack"]["min"], decoded["conntrack"]["tcpCloseWaitTimeout"]) == (7, "0s")
        assert decoded["ipvs"]["strictARP"] is False


@pytest.mark.parametrize(
    ("flags", "environment", "error"),
    [
        ((), {"ETCD_INITIAL_CLUSTER": "a"}, "conflicting environment variable"),
        (("--corrupt-check-time=4h", "--experimental-corrupt-check-time=1h"), {}, "at the same time"),
        (("--feature-gates=InitialCorruptCheck=true", "--experimental-initial-corrupt-check"), {}, "at the same time"),
    ],
)
def test_etcd_exits_on_settings_that_validation_rejects(
    tmp_path: Path, flags: tuple[str, ...], environment: dict[str, str], error: str
) -> None:
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    done = run(*etcd_command(tmp_path, "a", client, peer, f"a={peer}", *flags), env=environment)
    assert done.returncode != 0
    assert error in done.stderr


def apiserver_error(workdir: InventoryLoader, authentication: str, port: int, *flags: str) -> str:
    """The error with which an apiserver exits. It has no etcd, so with valid flags it fails at its storage."""
    pki, directory = create_pki("demo", datetime.now(UTC), 10), workdir.directory
    (directory / "private").write_bytes(pki.service_account.private)
    (directory / "public").write_bytes(pki.service_account.public)
    (directory / "authentication.yaml").write_text(authentication)
    done = run(
        program("kube-apiserver"),
        *(f"--etcd-servers=http://127.0.0.1:{port}", f"--cert-dir={directory}", f"--secure-port={free_port()}"),
        *("--bind-address=127.0.0.1", "--service-cluster-ip-range=127.0.1.0/24", "--service-account-issuer=https://a"),
        *(f"--service-account-key-file={directory}/public", f"--service-account-signing-key-file={directory}/private"),
        *(f"--authentication-config={directory}/authentication.yaml", "--authorization-mode=Node,RBAC", *flags),
    )
    assert done.returncode != 0
    return done.stderr


@pytest.mark.parametrize(
    ("flag", "error"),
    [
        ("--oidc_client_id=a", "mutually exclusive"),
        ("--anonymous-auth=false", "--anonymous-auth flag cannot be set"),
        ("--authorization-config=/absent", "can not be specified when --authorization-mode"),
    ],
)
def test_the_apiserver_exits_on_settings_that_validation_rejects(
    workdir: InventoryLoader, closed_port: int, flag: str, error: str
) -> None:
    ours = rendered_file(workdir.load(BASE), "kube-apiserver", "authentication.yaml")
    assert error in apiserver_error(workdir, ours, closed_port, flag)
