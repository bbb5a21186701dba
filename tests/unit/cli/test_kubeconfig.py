"""`kubeconfig`: which file is written, and what to try."""

from datetime import timedelta
from pathlib import Path

import pytest
import yaml

from kbootstrap.cli.arguments.registration import USAGE
from kbootstrap.cli.main import run
from kbootstrap.errors import InvalidInput
from kbootstrap.pki.kubeconfig import kubeconfig_text
from kbootstrap.workflows import runner
from kbootstrap.workflows.certificates import kubeconfig as workflow
from tests.unit.workflows.access.world import EXAMPLE


@pytest.fixture(autouse=True)
def made(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> list[workflow.KubeconfigOptions]:
    requests = []

    def issue(cluster: object, operation: workflow.IssueKubeconfig, _: object) -> None:
        wanted = operation.options
        name = wanted.name or cluster.name  # type: ignore[attr-defined]
        requests.append(wanted)
        text = kubeconfig_text(
            server_url=f"https://{name}",
            cluster_name=name,
            user=wanted.user,
            ca=name.encode(),
            certificate=b"",
            key=b"",
            namespaces=wanted.namespaces,
        )
        operation.text, operation.record = text, EXAMPLE
        operation.deliver(text)

    monkeypatch.setattr(runner, "run_operation", issue)
    monkeypatch.chdir(tmp_path)
    return requests


def contexts(path: str) -> list[str]:
    return [context["name"] for context in yaml.safe_load(Path(path).read_text())["contexts"]]


def test_an_explicit_file_keeps_its_entries(inventory: str, capsys: pytest.CaptureFixture[str]) -> None:
    for more in (["--name", "other"], [], ["--user", "ada"]):
        assert run(["kubeconfig", "--inventory", inventory, "--output", "my config", *more]) == 0
    assert contexts("my config") == ["kubernetes-admin@other", "kubernetes-admin@demo", "ada@demo"]
    assert "kubectl '--kubeconfig=my config' --context=ada@demo get nodes" in capsys.readouterr().out


def test_the_default_file_has_one_user(inventory: str) -> None:
    for user in ("ada", "grace"):
        assert run(["kubeconfig", "--inventory", inventory, "--user", user]) == 0
    assert contexts("demo.kubeconfig") == ["grace@demo"]
    assert run(["kubeconfig", "--inventory", inventory, "--merge"]) == 0
    assert contexts("demo.kubeconfig") == ["grace@demo", "kubernetes-admin@demo"]


def test_a_member_of_a_tenant_has_a_context_for_each_namespace(
    inventory: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with Path(inventory).open("a") as file:
        file.write("tenants: {shop: {namespaces: [shop, shop-test], access: {edit: [developers]}}}\n")
    assert run(["kubeconfig", "--inventory", inventory, "--tenant", "shop", "--user", "ada"]) == 0
    found = yaml.safe_load(Path("demo-shop.kubeconfig").read_text())
    namespaces = {context["name"]: context["context"]["namespace"] for context in found["contexts"]}
    assert namespaces == {"ada@demo": "shop", "ada@demo/shop-test": "shop-test"}
    assert found["current-context"] == "ada@demo"
    assert (
        "valid for 30d. Try: kubectl --kubeconfig=demo-shop.kubeconfig --context=ada@demo get pods"
        in capsys.readouterr().out
    )


def test_a_kubeconfig_path_list_is_rejected(
    inventory: str, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("KUBECONFIG", "one:two")
    code = run(["kubeconfig", "--inventory", inventory, "--output", "one:two"])
    assert code == InvalidInput.exit_code
    assert "lists several files" in capsys.readouterr().err
    assert not Path("one:two").exists()


@pytest.mark.parametrize(
    ("arguments", "groups", "hours", "kind"),
    [
        ("", (), 8760, "admin"),
        ("--user ada --admin", (), 8760, "admin"),
        ("--user ada", (), 8760, "revocable"),
        ("--group a --group a", ("a",), 8760, "revocable"),
        ("--user ada --irrevocable", (), 8760, "irrevocable"),
        ("--user system:serviceaccount:shop:web", (), 8760, "irrevocable"),
        ("--break-glass", ("system:masters",), 8, "irrevocable"),
        ("--group system:masters", ("system:masters",), 8, "irrevocable"),
        ("--group system:masters --ttl 30d", ("system:masters",), 720, "irrevocable"),
    ],
)
def test_options_select_the_kind_of_kubeconfig(
    inventory: str,
    made: list[workflow.KubeconfigOptions],
    capsys: pytest.CaptureFixture[str],
    arguments: str,
    groups: tuple[str, ...],
    hours: int,
    kind: str,
) -> None:
    assert run(["kubeconfig", "--inventory", inventory, "--output=-", *arguments.split()]) == 0
    [wanted], printed = made, capsys.readouterr()
    assert (wanted.groups, wanted.lifetime) == (groups, timedelta(hours=hours))
    assert (wanted.admin, wanted.revocable) == (kind == "admin", kind != "irrevocable")
    assert ("cannot be revoked" in " ".join(printed.err.split())) == (kind == "irrevocable")
    assert yaml.safe_load(printed.out)["kind"] == "Config"


@pytest.mark.parametrize(
    "arguments",
    ["--admin,--group=a", "--admin,--tenant=a", "--irrevocable", "--break-glass,--ttl=2d", "--user=a ", "--group="],
)
def test_contradictory_options_and_invalid_names_are_rejected(inventory: str, arguments: str) -> None:
    assert run(["kubeconfig", "--inventory", inventory, *arguments.split(",")]) == USAGE
