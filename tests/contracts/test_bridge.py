"""CNI's bridge plugin with the configuration that a node writes when flannel reports its subnet."""

import json
import os
import subprocess
from dataclasses import asdict
from pathlib import Path

import pytest

from kbootstrap.components.node.containerd import CNI_CONFIG
from kbootstrap.components.node.flannel import CNI_SCRIPT, CONFLIST, SUBNET_FILE, CniScript
from kbootstrap.components.shell.scripts import install_script
from tests.support.contracts.cached import program
from tests.support.local_host import shell, standalone

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="makes network namespaces")

NEW_POD = """\
ip link add cni0 type bridge && ip address add 10.244.9.1/24 dev cni0 && ip link set cni0 up
unshare --net sleep 60 &
pod=$!
until [ "$(readlink /proc/$pod/ns/net)" != "$(readlink /proc/$$/ns/net)" ]; do sleep 0.01; done
export CNI_COMMAND=ADD CNI_CONTAINERID=pod CNI_IFNAME=eth0 CNI_NETNS=/proc/$pod/ns/net CNI_PATH=$PWD
./bridge <plugin
ip -brief address show dev cni0 >after
kill $pod
"""
"""Adds a pod on a node whose bridge has the address of another subnet."""


def test_a_node_with_a_changed_subnet_accepts_new_pods(tmp_path: Path) -> None:
    """As after restoring a backup from before the node was replaced: pod CIDRs are allocated in rotation."""
    (tmp_path / "subnet").write_text("FLANNEL_NETWORK=10.244.0.0/16\nFLANNEL_SUBNET=10.244.3.1/24\nFLANNEL_MTU=1450\n")
    script = standalone(install_script(CNI_SCRIPT, **asdict(CniScript())))
    assert shell(script.replace(str(SUBNET_FILE), f"{tmp_path}/subnet").replace(str(CNI_CONFIG), str(tmp_path))).ok
    network = json.loads((tmp_path / CONFLIST).read_text())
    plugin = {"cniVersion": network["cniVersion"], "name": network["name"], **network["plugins"][0]}
    plugin["ipam"]["dataDir"] = str(tmp_path / "leases")
    (tmp_path / "plugin").write_text(json.dumps(plugin))
    for name in ("bridge", "host-local"):
        (tmp_path / name).symlink_to(program(name))
    done = subprocess.run(
        ["unshare", "--net", "sh", "-c", NEW_POD], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False
    )
    assert "10.244.3.2/24" in done.stdout, done.stdout + done.stderr
    assert "10.244.3.1/24" in (tmp_path / "after").read_text()
