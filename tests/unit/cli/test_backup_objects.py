"""The commands for single objects reject wrong input before they connect to anything."""

import pytest

from kbootstrap.cli.main import run


@pytest.mark.parametrize(
    ("command", "arguments", "message"),
    [
        ("restore", ["--namespace", ""], "'' is not the name of a namespace"),
        ("restore", ["--namespace", "shop,billing"], "repeat --namespace"),
        ("restore", ["--object", "web"], "'web' is not KIND/NAME"),
        ("restore", ["--overwrite"], "need --namespace or --object"),
        ("restore", ["--undo", "--node", "w1"], "do not apply to --undo"),
        ("restore", ["--namespace", "shop", "--undo"], "apply to the whole cluster"),
        ("restore", ["--namespace", "shop", "--without", "w1"], "apply to the whole cluster"),
        ("backup diff", ["--object", "shop/secret/login"], "is not KIND/NAME"),
        ("backup kubectl", [], "kubectl's arguments are missing"),
        ("backup kubectl", ["--", "get", "pods", "--kubeconfig=config"], "--kubeconfig would direct kubectl away"),
        ("backup kubectl", ["--", "--context", "other", "get", "pods"], "--context would direct kubectl away"),
    ],
)
def test_wrong_input_is_rejected(
    command: str, arguments: list[str], message: str, inventory: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run([*command.split(), "--inventory", inventory, "--identity", "backup.key", *arguments]) == 3
    assert message in capsys.readouterr().err
