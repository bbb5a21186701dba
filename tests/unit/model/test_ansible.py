"""`kbootstrap inventory import` with real files: Ansible reads them, and the result is a valid inventory."""

import json
import os
import re
import sys
from collections.abc import Callable
from io import BytesIO, TextIOWrapper
from pathlib import Path
from subprocess import run as run_program

import pytest
import typer
import yaml

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.cli.commands.inventory import register
from kbootstrap.errors import CommandFailed, InvalidInput

pytestmark = pytest.mark.long

MANUAL = Path(__file__).parents[3] / "docs/reference/inventory.md"
Import = Callable[..., tuple[dict, list[str]]]

KUBESPRAY = """\
[all]
node1 ansible_host=203.0.113.1 ip=10.0.0.1 etcd_member_name=etcd1
node2 ansible_host=203.0.113.2 ip=10.0.0.2  # the second
node3 ansible_host=203.0.113.3 ip=10.0.0.3
w[01:02] ansible_port=2222

[all:vars]
ansible_user=ubuntu
ansible_become=true
kube_version=v1.36.2
kube_pods_subnet=10.233.64.0/18
kube_vip_address=10.0.0.100

[kube_control_plane]
node[1:3]
[etcd:children]
kube_control_plane
[kube_node]
w01 ansible_host=10.0.0.21
w02 ansible_host=10.0.0.22
[k8s_cluster:children]
kube_control_plane
kube_node
"""

KUBEADM = """\
all:
  vars:
    ansible_user: root
    ansible_ssh_private_key_file: ~/.ssh/cluster
  children:
    masters:
      hosts:
        cp.example.com: {ansible_host: 10.0.0.1}
    workers:
      hosts:
        w[1:2].example.com: {ansible_ssh_common_args: "-J admin@bastion:2200 -o StrictHostKeyChecking=no"}
        w1.example.com: {ip: 10.0.0.21}
        w2.example.com: {ip: 10.0.0.22}
      vars: {node_labels: {gpu: true}, node_taints: ["a=b:NoSchedule"]}
"""

VAULT_PASSWORD = "correct horse"


@pytest.fixture
def import_(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Import:
    """Return a function that imports Ansible inventory text and returns the validated result and the notes."""
    monkeypatch.chdir(tmp_path)
    app = typer.Typer()
    register(app)

    def invoke(text: str, *arguments: str, name: str = "hosts.ini") -> tuple[dict, list[str]]:
        if text:
            Path(name).write_text(text)
        app(["inventory", "import", name, "-i", "new.yml", "--json", *arguments], standalone_mode=False)
        notes = json.loads(capsys.readouterr().out)["notes"]
        app(["validate", "--no-local", "-i", "new.yml"], standalone_mode=False)
        assert "is valid" in capsys.readouterr().out
        return yaml.safe_load(Path("new.yml").read_text()), notes

    return invoke


def test_kubespray(import_: Import) -> None:
    value, notes = import_(KUBESPRAY)
    assert value == {
        "apiVersion": "kbootstrap/v1",
        "cluster": {"name": "demo", "kubernetes": "1.36.2", "endpoint": {"vip": "10.0.0.100"}},
        "ssh": {"user": "ubuntu"},
        "network": {"pods": "10.233.64.0/18"},
        "hosts": {
            **{
                f"node{n}": {"address": f"10.0.0.{n}", "ssh_address": f"203.0.113.{n}", "roles": ["control-plane"]}
                for n in (1, 2, 3)
            },
            **{f"w0{n}": {"address": f"10.0.0.2{n}", "roles": ["worker"], "ssh": {"port": 2222}} for n in (1, 2)},
        },
    }
    assert notes == []


@pytest.mark.parametrize("name", ["hosts.yml", "hosts", "hosts.ini", "hosts.txt"])
def test_yaml(import_: Import, name: str) -> None:
    value, notes = import_(f"# hosts\n---\n{KUBEADM}", name=name)
    assert value["ssh"] == {"user": "root", "identity_file": "~/.ssh/cluster"}
    assert value["hosts"]["cp.example.com"] == {"address": "10.0.0.1", "roles": ["control-plane"]}
    assert value["hosts"]["w2.example.com"] == {
        "address": "10.0.0.22",
        "ssh_address": "w2.example.com",
        "labels": {"gpu": "true"},
        "taints": ["a=b:NoSchedule"],
        "roles": ["worker"],
        "ssh": {"jump": ["admin@bastion:2200"], "host_keys": "accept-new"},
    }
    assert "renamed" not in notes


def test_the_manual(import_: Import, tmp_path: Path) -> None:
    section = MANUAL.read_text().partition("## From an Ansible inventory")[2]
    text, result = (re.search(f"```{language}\n(.*?)```", section, re.DOTALL)[1] for language in ("ini", "yaml"))
    import_(text)
    assert (tmp_path / "new.yml").read_text() == result


MASTER = "[masters]\nm ansible_host=192.0.2.1\n"
BEHIND = "[masters]\nm ansible_host=10.1.0.1\n[all:vars]\nansible_ssh_common_args="

READ_BY_ANSIBLE = {
    "a host named bastion is the way to the others": (
        "[bastion]\nbastion ansible_host=198.51.100.7 ansible_user=gate ansible_port=2200\n"
        "[kube_control_plane]\nm ansible_host=10.1.0.1\n",
        {"ssh": {"jump": ["gate@198.51.100.7:2200"]}},
    ),
    "quotes within quotes": (
        BEHIND + '"-o ProxyCommand=\\"ssh -W %h:%p gate@198.51.100.7\\""\n',
        {"ssh": {"jump": ["gate@198.51.100.7"]}},
    ),
    "user, port and key of a jump host": (
        BEHIND + "'-o ProxyCommand=\"ssh -o User=gate -o Port=2200 -i ~/k -W %h:%p 198.51.100.7\"'\n",
        {"ssh": {"jump": ["gate@198.51.100.7:2200"]}},
        "the jump host's key ~/k is not imported",
    ),
    "several flags of ssh in one word": (
        BEHIND + "'-o ProxyCommand=\"ssh -qW %h:%p gate@198.51.100.7\"'\n",
        {"ssh": {"jump": ["gate@198.51.100.7"]}},
    ),
    "a mapping in INI": (
        MASTER + '[all:vars]\nloadbalancer_apiserver={"address": "192.0.2.9", "port": 8443}\n',
        {"cluster": {"endpoint": {"address": "192.0.2.9", "port": 8443}}},
    ),
    "labels, taints and lists in INI": (
        f'{MASTER}[workers]\nw ansible_host=192.0.2.2 node_labels=\'{{"a": "b"}}\' node_taints=\'["c=d:NoExecute"]\'\n'
        '[all:vars]\nsupplementary_addresses_in_ssl_keys=["192.0.2.9"]\n',
        {
            "hosts": {"w": {"labels": {"a": "b"}, "taints": ["c=d:NoExecute"]}},
            "kube_apiserver": {"extra_sans": ["192.0.2.9"]},
        },
    ),
    "groups with hyphens, and other words for workers": (
        "[k8s-master]\nm ansible_host=192.0.2.1\n[k8s-worker]\nw ansible_host=192.0.2.2\n",
        {"hosts": {"m": {"roles": ["control-plane"]}, "w": {"roles": ["worker"]}}},
    ),
    "names that would be the same here": (
        f"{MASTER}[workers]\nn_1 ansible_host=192.0.2.2\nn-1 ansible_host=192.0.2.3\n节点 ansible_host=192.0.2.4\n"
        "主机 ansible_host=192.0.2.5\n",
        {"hosts": {name: {"address": f"192.0.2.{n}"} for n, name in enumerate(("n-1-2", "n-1", "host", "host-2"), 2)}},
    ),
    "a sudo password that is a template": (
        MASTER + "[all:vars]\nansible_user=x\nansible_become_pass={{ secret }}\n",
        {"ssh": {"user": "x", "sudo_password": "prompt"}},
    ),
    "groups of which the later one wins": (
        "[kube_control_plane]\nm ansible_host=192.0.2.1\n[kube_node]\nm\n"
        "[kube_control_plane:vars]\nansible_port=2201\n[kube_node:vars]\nansible_port=2202\n"
        "[etcd:children]\nkube_control_plane\n[all_of_it:children]\nkube_control_plane\nkube_node\n",
        {"ssh": {"port": 2202}},
    ),
    "an address for the other hosts": (
        "[kube_control_plane]\nm ansible_host=198.51.100.1 access_ip=10.1.0.1\n",
        {"hosts": {"m": {"address": "10.1.0.1", "ssh_address": "198.51.100.1"}}},
    ),
    "comments after values": (
        MASTER + "[all:vars]\nansible_port=2200  # not 22\nansible_user='x' # hers\n",
        {"ssh": {"port": 2200, "user": "x"}},
    ),
    "a user before the address": (
        "[masters]\nm ansible_host=x@192.0.2.1\n",
        {"ssh": {"user": "x"}, "hosts": {"m": {"address": "192.0.2.1"}}},
    ),
    "a version that nobody has": (
        MASTER + "[all:vars]\nkube_version=v1.9.3\n",
        {"cluster": {"kubernetes": str(load_catalogue().newest())}},
        f"Kubernetes v1.9.3 cannot be installed: using {load_catalogue().newest()}",
    ),
    "an encrypted user": (
        "masters:\n  hosts:\n    m:\n      ansible_host: 192.0.2.1\n"
        "      ansible_user: !vault |\n        $ANSIBLE_VAULT;1.1;AES256\n        3132\n",
        {"ssh": None},
        "the variable ansible_user is encrypted: not imported, add its value yourself",
    ),
}


def has(value: object, expected: object) -> bool:
    """Whether `value` contains everything in `expected`; None marks a key that must be absent."""
    if isinstance(expected, dict) and isinstance(value, dict):
        return all(has(value.get(key), inner) for key, inner in expected.items())
    return value == expected


@pytest.mark.parametrize("case", READ_BY_ANSIBLE)
def test_supported_inventory_syntax(import_: Import, case: str) -> None:
    text, expected, *first_note = READ_BY_ANSIBLE[case]
    value, notes = import_(text)
    assert has(value, expected), value
    assert all(notes[0].startswith(begin) for begin in first_note), notes


def test_ini_file_with_a_yaml_suffix(import_: Import) -> None:
    assert import_("[masters]\n192.0.2.1\n", name="hosts.yml")[0]["hosts"]["192-0-2-1"]["address"] == "192.0.2.1"


def test_requested_version_takes_precedence(import_: Import) -> None:
    text = MASTER + "[all:vars]\nkube_version=v1.35.1\n"
    assert import_(text)[0]["cluster"]["kubernetes"] == "1.35.1"
    assert import_(text, "--kubernetes", "1.36.4", "--overwrite")[0]["cluster"]["kubernetes"] == "1.36.4"


def test_group_vars_and_host_vars_are_read(import_: Import, tmp_path: Path) -> None:
    for file, text in {
        "group_vars/masters.yml": "ansible_user: x",
        "host_vars/m/address.yml": "ip: 10.1.0.1",
        "group_vars/all.yml": "kube_network_plugin: calico\nhttp_proxy: http://proxy.example.com:3128",
    }.items():
        path = tmp_path / "mine" / file
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    value, notes = import_(MASTER, name="mine/hosts.ini")
    assert value["ssh"] == {"user": "x"}
    assert value["proxy"] == {"http": "http://proxy.example.com:3128"}
    assert value["hosts"]["m"]["address"] == "10.1.0.1"
    assert notes[0].startswith("the pod network is flannel, not calico")
    assert import_("", "--overwrite", name="mine")[0] == value


def test_variables_of_kubesprays_implicit_group(import_: Import, tmp_path: Path) -> None:
    file = tmp_path / "group_vars" / "k8s_cluster" / "k8s-cluster.yml"
    file.parent.mkdir(parents=True)
    file.write_text("kube_pods_subnet: 10.233.64.0/18\n")
    text = "[kube_control_plane]\na ip=192.0.2.1\n[kube_node]\nb ip=192.0.2.2\n"
    assert import_(text)[0]["network"] == {"pods": "10.233.64.0/18"}


def test_working_directory_has_no_effect(import_: Import, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    inside = tmp_path / "inside"
    inside.mkdir()
    value, _ = import_(MASTER, name="inside/hosts.ini")
    (tmp_path / "ansible.cfg").write_text("[defaults]\ninventory_enabled = toml\nremote_user = other\n")
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars" / "all.yml").write_text("ansible_user: other\n")
    monkeypatch.setenv("ANSIBLE_INVENTORY_ENABLED", "toml")
    assert import_("", "--overwrite", name="inside/hosts.ini")[0] == value
    assert [file.name for file in inside.iterdir()] == ["hosts.ini"]


@pytest.mark.parametrize(
    "bytes_", [MASTER.encode("utf-8-sig"), MASTER.encode("utf-16"), MASTER.replace("\n", "\r\n").encode()]
)
def test_files_from_windows(import_: Import, tmp_path: Path, bytes_: bytes) -> None:
    (tmp_path / "hosts.ini").write_bytes(bytes_)
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars" / "all.yml").write_text("ansible_user: x\n")
    value, _ = import_("")
    assert (value["ssh"], value["hosts"]["m"]["address"]) == ({"user": "x"}, "192.0.2.1")


def encrypt(file: Path) -> None:
    (file.parents[1] / "password").write_text(VAULT_PASSWORD)
    program = Path(sys.executable).with_name("ansible-vault")
    arguments = ("encrypt", "--vault-password-file", str(file.parents[1] / "password"), str(file))
    run_program([program, *arguments], check=True, capture_output=True, env={**os.environ, "LC_ALL": "C.UTF-8"})


def test_vaults(import_: Import, tmp_path: Path) -> None:
    file = tmp_path / "group_vars" / "all.yml"
    file.parent.mkdir()
    file.write_text("ansible_user")
    encrypt(file)
    user = file.read_text().replace("\n", "\n    ")
    file.write_text("ansible_become_pass: hunter2\nkube_version: 1.35.1\n")
    encrypt(file)
    text = f"masters:\n  hosts: {{m: {{ansible_host: 192.0.2.1}}}}\n  vars:\n   ansible_user: !vault |\n    {user}\n"
    value, notes = import_(text, name="hosts.yml")
    assert notes[0].startswith("group_vars and host_vars were not read: a file there is encrypted")
    assert notes[1].startswith("the variable ansible_user is encrypted")
    assert "ssh" not in value
    for option in ("--vault-password-file=password", "--vault-id=all@password"):
        value, notes = import_("", option, "--overwrite", name="hosts.yml")
        assert value["ssh"] == {"user": "ansible_user", "sudo_password": "prompt"}
        assert value["cluster"]["kubernetes"] == "1.35.1"
        assert "hunter2" not in str(notes)
    (tmp_path / "password").write_text("wrong")
    with pytest.raises(InvalidInput) as caught:
        import_("", "--vault-password-file=password", "--overwrite", name="hosts.yml")
    assert "Decryption failed" in caught.value.problems[0].message


def test_an_encrypted_inventory(import_: Import) -> None:
    with pytest.raises(InvalidInput, match="hosts is encrypted") as caught:
        import_("$ANSIBLE_VAULT;1.1;AES256\n3132\n", name="hosts")
    assert "--vault-password-file" in str(caught.value.hint)
    assert "ansible-vault view" in str(caught.value.hint)


@pytest.mark.parametrize("text", ["#!/bin/sh\ntouch ran\necho '{}'\n", "plugin: amazon.aws.aws_ec2\n"])
def test_dynamic_inventories_are_not_run(import_: Import, tmp_path: Path, text: str) -> None:
    (tmp_path / "hosts.yml").touch(0o755)
    with pytest.raises(InvalidInput, match="dynamic inventory, which is not run") as caught:
        import_(text, name="hosts.yml")
    assert "ansible-inventory -i hosts.yml --list | kbootstrap inventory import -" in str(caught.value.hint)
    assert not (tmp_path / "ran").exists()


def test_templates_are_not_run(import_: Import, tmp_path: Path) -> None:
    text = f"{MASTER}[all:vars]\nansible_port={{{{ lookup('pipe', 'touch {tmp_path}/ran') }}}}\n"
    value, notes = import_(text)
    assert "ssh" not in value
    assert notes[0].startswith("the variable ansible_port is a template: not imported")
    assert not (tmp_path / "ran").exists()


def test_hosts_without_a_role_are_reported_together(import_: Import) -> None:
    text = "[masters]\nm\n[databases]\ndb1\ndb2\n[harbor]\nh\n[here]\nlocalhost ansible_connection=local\n"
    with pytest.raises(InvalidInput) as caught:
        import_(text)
    first, second = caught.value.problems
    assert first.message == "hosts in no group that implies a role: db1, db2"
    assert "--limit '!db1:!db2'" in str(first.hint)
    assert second.message == "m has no IPv4 address"
    value, notes = import_(text.replace("m\n", "m ip=192.0.2.1\n", 1), "--limit", "!db1:!db2")
    assert [*value["hosts"]] == ["m"]
    assert "h is not part of the cluster: left out" in notes


def test_inconsistent_inventory_is_rejected(import_: Import, tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match="cannot be imported") as caught:
        import_("[masters]\na ip=192.0.2.1\nb ip=192.0.2.1\n")
    assert "even number" in caught.value.problems[0].message
    assert "already the address of a" in caught.value.problems[1].message
    assert not (tmp_path / "new.yml").exists()


@pytest.mark.parametrize(
    ("text", "line", "name"),
    [
        ("[masters]\na b=c d\n", 2, "hosts.ini"),
        ("[masters]\na 'b=c\n", 2, "hosts.ini"),
        ("[masters:vars]\nx\n", 2, "hosts.ini"),
        ("[a:unknown]\nx\n", None, "hosts.ini"),
        ("masters:\n  hosts: {a: [}\n", 2, "hosts.yml"),
        ("all: {hosts: [a]}\n", None, "hosts.yml"),
        ("- a:\n", 1, "hosts.yml"),
    ],
)
def test_invalid_inventory_is_rejected(import_: Import, text: str, line: int | None, name: str) -> None:
    with pytest.raises(InvalidInput, match="is not an Ansible inventory") as caught:
        import_(text, name=name)
    assert [(problem.file, problem.line) for problem in caught.value.problems] == [(name, line)]


@pytest.mark.parametrize(
    ("text", "place"),
    [
        ("[masters]\nm\u00a0ansible_host=192.0.2.1\n", "line 2, column 2: a no-break space"),
        ("[masters]\nm a='x\u00a0y' b=c\u00a0d=e  # \u00a0\n", "line 2, column 14: a no-break space"),
        ("masters:\n  hosts:\u00a0\n    m: {ansible_host: 192.0.2.1}\n", "line 2, column 9: a no-break space"),
    ],
)
def test_copy_and_paste_artifacts_are_reported(import_: Import, text: str, place: str) -> None:
    with pytest.raises(InvalidInput) as caught:
        import_(text)
    (problem,) = caught.value.problems
    assert str(problem.hint).startswith(place)


def test_errors_in_variable_files(import_: Import, tmp_path: Path) -> None:
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars" / "all.yml").write_text("a: 1\nb: {{ a }}\n")
    with pytest.raises(InvalidInput) as caught:
        import_(MASTER)
    assert caught.value.problems[0].place == "group_vars/all.yml:2:5"


def test_errors_quote_no_passwords(import_: Import) -> None:
    for line in ("a ansible_password=hunter2 hunter2", "a 'ansible_password=hunter2"):
        with pytest.raises(InvalidInput) as caught:
            import_(f"[masters]\n{line}\n")
        assert "hunter2" not in repr(caught.value.problems)


def test_files_that_cannot_be_read(import_: Import, tmp_path: Path) -> None:
    (tmp_path / "loop").symlink_to("loop")
    for name, message in (("none.ini", "no such file"), ("loop", ""), ("x" * 300, "")):
        with pytest.raises(InvalidInput, match="cannot be read") as caught:
            import_("", name=name)
        assert message in caught.value.problems[0].message
        assert "kbootstrap init" not in str(caught.value.hint)
    (tmp_path / "empty").mkdir()
    with pytest.raises(InvalidInput, match="empty contains no inventory"):
        import_("", name="empty")
    with pytest.raises(InvalidInput) as caught:
        import_("[masters]\na[1:99999999]\n")
    assert caught.value.problems[0].message == "this line expands to more than 10000 hosts"


def test_the_source_is_never_overwritten(import_: Import, tmp_path: Path) -> None:
    (tmp_path / "hosts.ini").write_text(MASTER)
    (tmp_path / "group_vars").mkdir()
    (tmp_path / "group_vars" / "all.yml").write_text("ansible_user: x\n")
    (tmp_path / "link").symlink_to("hosts.ini")
    (tmp_path / "hard").hardlink_to(tmp_path / "hosts.ini")
    for name in ("hosts.ini", "./group_vars/../hosts.ini", "link", "hard", "group_vars/all.yml"):
        before = (tmp_path / name).read_text()
        with pytest.raises(InvalidInput, match="is the Ansible inventory itself"):
            import_("", "-i", name, "--overwrite")
        assert (tmp_path / name).read_text() == before


def test_output_of_ansible_inventory_is_imported(import_: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    listing = {"_meta": {"hostvars": {"m": {"ansible_host": "192.0.2.1"}}}, "masters": {"hosts": ["m"]}}
    text = json.dumps(listing)
    value, _ = import_(text, name="hosts.json")
    assert value["hosts"] == {"m": {"address": "192.0.2.1", "roles": ["control-plane"]}}
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(text.encode())))
    assert import_("", "--overwrite", name="-")[0] == value
    monkeypatch.setattr("sys.stdin", TextIOWrapper(BytesIO(MASTER.encode())))
    with pytest.raises(InvalidInput, match="standard input: this is not what `ansible-inventory --list` prints"):
        import_("", "--overwrite", name="-")
    listing["masters"]["vars"] = {"ansible_user": "x"}
    with pytest.raises(InvalidInput, match="without --export"):
        import_(json.dumps(listing), "--overwrite", name="hosts.json")


def test_without_ansible(import_: Import, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.executable", "/nowhere/python")
    with pytest.raises(CommandFailed, match="/nowhere/ansible-inventory cannot be run") as caught:
        import_(MASTER)
    assert "uv tool install --reinstall" in str(caught.value.hint)


def test_an_ansible_that_does_not_start_is_not_blamed_on_the_file(import_, tmp_path, monkeypatch):
    program = tmp_path / "bin/ansible-inventory"
    program.parent.mkdir()
    program.write_text(f"#!{sys.executable}\nimport dataclasses; dataclasses.removed")
    program.chmod(0o755)
    monkeypatch.setattr("sys.executable", str(program.with_name("python")))
    with pytest.raises(CommandFailed, match=r"does not start on Python 3\.") as caught:
        import_(MASTER)
    assert "has no attribute 'removed'" in caught.value.output
