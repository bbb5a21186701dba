"""`kubeconfig --oidc`: the choice of the issuer, and what kubelogin is told."""

from contextlib import nullcontext
from pathlib import Path

import pytest
import yaml

from kbootstrap.cli.arguments.registration import USAGE
from kbootstrap.cli.main import run
from kbootstrap.errors import InvalidInput
from kbootstrap.operations.certificates import oidc
from kbootstrap.pki.ca import CA

SETTINGS = """\
tenants: {shop: {namespaces: [shop, shop-test]}}
authentication:
  issuers:
    corp: {url: "https://a/", client_id: k, scopes: [openid, groups], kubelogin_args: {grant-type: device-code}}
"""


@pytest.fixture(autouse=True)
def _cluster(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr(oidc, "connect_control_planes", lambda _: nullcontext({}))
    monkeypatch.setattr(oidc, "find_ca", lambda _: CA(b"certificate", b"key"))
    monkeypatch.chdir(tmp_path)


def test_a_tenant_gets_its_contexts_and_no_credentials(inventory: str) -> None:
    Path(inventory).write_text(Path(inventory).read_text() + SETTINGS)
    assert run(["kubeconfig", "--inventory", inventory, "--oidc", "--tenant", "shop"]) == 0
    found = yaml.safe_load(Path("demo-shop-oidc.kubeconfig").read_text())
    assert [context["context"]["namespace"] for context in found["contexts"]] == ["shop", "shop-test"]
    [(kind, plugin)] = found["users"][0]["user"].items()
    assert (kind, " ".join(plugin["args"][2:])) == (
        "exec",
        "--oidc-issuer-url=https://a/ --oidc-client-id=k --oidc-extra-scope=groups --grant-type=device-code",
    )


@pytest.mark.parametrize(
    ("settings", "arguments", "code", "message"),
    [
        ("", "--oidc", InvalidInput.exit_code, "no OIDC issuer"),
        (SETTINGS, "--issuer crop", InvalidInput.exit_code, "one of: corp"),
        (f"{SETTINGS}    b: {{url: 'https://b', client_id: k}}\n", "--oidc", InvalidInput.exit_code, "several"),
        (SETTINGS, "--oidc --tenant shp", InvalidInput.exit_code, "did you mean 'shop'"),
        (SETTINGS, "--oidc --admin", USAGE, "the issuer decides"),
    ],
)
def test_wrong_options_are_rejected(
    inventory: str, capsys: pytest.CaptureFixture[str], settings: str, arguments: str, code: int, message: str
) -> None:
    Path(inventory).write_text(Path(inventory).read_text() + settings)
    assert run(["kubeconfig", "--inventory", inventory, *arguments.split()]) == code
    assert message in capsys.readouterr().err
