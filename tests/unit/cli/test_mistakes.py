"""A mistake on the command line gets a message that names the right way."""

from pathlib import Path

import pytest

from kbootstrap.cli.main import run
from kbootstrap.model.load import load_inventory

ADDRESSES = "10.0.0.1,10.0.0.2, 10.0.0.3"


@pytest.fixture(autouse=True)
def empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("line", "ending"),
    [
        ("validate prod.yml", "did you mean `-i prod.yml`?"),
        ("upgrade 1.37.3", "did you mean `--to 1.37.3`?"),
        ("up plan.json", "did you mean `--plan plan.json`?"),
        ("reboot w1", "did you mean `-l w1`?"),
        ("status w1", "(w1)"),
        ("cert check", "Did you mean 'certs'?"),
        ("backup creat", "No such command 'creat'."),
    ],
)
def test_a_usage_error_names_what_was_meant(line, ending, capsys):
    assert run(line.split()) == 64
    assert capsys.readouterr().err.strip().endswith(ending)


@pytest.mark.parametrize(
    ("text", "command"),
    [
        ("# hosts\n\n[masters]\nm1\n", "inventory import theirs"),
        ("m1 ansible_host=10.0.0.1\n", "inventory import theirs"),
        ("all:\n  hosts:\n    m1:\n", "inventory import theirs"),
        ("apiVersion: kubeadm.k8s.io/v1beta4\nkind: InitConfiguration\n---\nkind: Other\n", "inventory discover"),
        ("apiVersion: v1\nkind: Config\n", "inventory discover"),
    ],
)
def test_another_tools_file_is_recognized(text, command, capsys):
    Path("theirs").write_text(text)
    assert run(["validate", "-i", "theirs"]) == 3
    assert f"`kbootstrap {command}" in capsys.readouterr().err


def test_init_asks_for_a_vip(capsys):
    assert run(["init", "--control-plane", ADDRESSES]) == 3
    error = capsys.readouterr().err
    assert "--vip" in error
    assert "inventory.yml" not in error and "198.18" not in error
    assert run(["init", "--control-plane", ADDRESSES, "--topology", "local"]) == 0


def test_init_takes_lists_of_addresses():
    assert run(["init", "--control-plane", ADDRESSES, "--vip", "10.0.0.9"]) == 0
    assert [str(host.address) for host in load_inventory(Path("inventory.yml")).control_planes] == [
        f"10.0.0.{number}" for number in (1, 2, 3)
    ]


def test_a_cluster_without_workers_gets_a_warning(capsys):
    assert run(["init", "--topology", "single"]) == 0
    assert run(["validate"]) == 0
    assert "warning" not in capsys.readouterr().err
    file = Path("inventory.yml")
    file.write_text(file.read_text().replace("control-plane, worker", "control-plane"))
    assert run(["validate"]) == 0
    assert "no host has the role worker" in capsys.readouterr().err


def test_the_help_hides_an_option_without_effect(capsys):
    assert run(["patch", "--yes", "--help"]) == 0
    assert "--yes" not in capsys.readouterr().out
