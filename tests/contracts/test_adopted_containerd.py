"""The real containerd has the same effective configuration before and after its translation."""

import re
import subprocess
from dataclasses import replace

from kbootstrap.components.node.containerd import CONFIG, containerd
from kbootstrap.layouts.comparison import differences, flatten_containerd
from kbootstrap.layouts.setup import ContainerdDump, HostSetup
from kbootstrap.operations.adoption.containerd import DROP_IN
from kbootstrap.steps.file import File
from tests.support.contracts.cached import program
from tests.support.golden.contexts import TOPOLOGIES, ctx
from tests.support.kubeadm_recording import Recorded, obstacles, translated

TUNED = """\
version = 2
oom_score = -500
[metrics]
address = '127.0.0.1:1338'
[plugins.'io.containerd.grpc.v1.cri']
device_ownership_from_security_context = true
enable_selinux = true
enable_unprivileged_ports = false
max_container_log_line_size = -1
containerd.discard_unpacked_layers = true
containerd.default_runtime_name = 'nvidia'
registry.mirrors.'r.test'.endpoint = ['https://mirror.test']
[plugins.'io.containerd.grpc.v1.cri'.containerd.runtimes]
runc = {runtime_type = 'io.containerd.runc.v2', options = {SystemdCgroup = true, BinaryName = '/usr/bin/crun'}}
nvidia = {runtime_type = 'io.containerd.runc.v2', options = {SystemdCgroup = true, BinaryName = '/usr/bin/nvidia'}}
gvisor = {runtime_type = 'io.containerd.runsc.v1', pod_annotations = ['dev.gvisor.*']}
Other_Name = {runtime_type = 'io.containerd.kata.v2'}
"""


def read(root, fact):
    """Read a fact with `root` in place of the host's directories."""
    script = re.sub("/(proc|etc|var/lib)/(?!cni)", f"{root}/", fact.command)
    script = f"systemctl() {{ echo 1; }}\n{script}"
    return fact.value(subprocess.run(["sh", "-c", script], capture_output=True, check=False, timeout=120).stdout)


def adopt(root, config):
    """Return the worker's settings, and the keys whose effective values change."""
    for directory in ("1", "containerd/conf.d"):
        (root / directory).mkdir(parents=True)
    (root / "1/exe").symlink_to(program("containerd"))
    (root / "containerd/config.toml").write_text(config)
    setup, recorded = read(root, HostSetup()), Recorded()
    recorded.sections["w1"] |= {name: text for name, text in setup.sections.items() if "containerd" in name}
    recorded.sections["w1"]["registries"] = setup.sections["registries"]
    assert obstacles(recorded) == []
    cluster = translated(recorded)
    any_cluster = next(iter(TOPOLOGIES.values()))
    worker = replace(ctx(any_cluster, any_cluster.hosts[0].name), cluster=cluster, host=cluster.host("w1"))
    [written] = (step.content.decode() for step in containerd(worker) if isinstance(step, File) and step.path == CONFIG)
    if drop_in := worker.settings.host.files.get(DROP_IN):
        (root / DROP_IN.removeprefix("/etc/")).write_text(drop_in.content)
    before, after = (dict(flatten_containerd(one)) for one in (setup.containerd, read(root, ContainerdDump(written))))
    return worker.settings, {key.split()[1].rpartition(".")[2] for key in differences(before, after)} - {"sandbox"}


def test_tuned_settings_keep_their_effect(tmp_path):
    settings, changed = adopt(tmp_path, TUNED)
    assert changed == {"config_path", "endpoint", "imports"}
    assert settings.containerd.registries["r.test"].mirrors == ("https://mirror.test",)
    assert ({*settings.containerd.runtimes}, settings.containerd.default_runtime) == ({"nvidia", "gvisor"}, "nvidia")


def test_the_default_configuration_needs_no_drop_in(tmp_path):
    default = subprocess.check_output([program("containerd"), "config", "default"], text=True)
    settings, changed = adopt(tmp_path, default.replace("SystemdCgroup = false", "SystemdCgroup = true"))
    assert (settings.host.files, changed) == ({}, {"config_path", "BinaryName"})


def test_mirrors_are_read_from_another_config_path(tmp_path):
    (directory := tmp_path / "registries/r.test").mkdir(parents=True)
    (directory / "hosts.toml").write_text("[host.'https://mirror.test']\nskip_verify = true\n")
    config = TUNED.replace("mirrors.'r.test'.endpoint = ['https://mirror.test']", f"config_path = '{directory.parent}'")
    registry = adopt(tmp_path, config)[0].containerd.registries["r.test"]
    assert (registry.mirrors, registry.insecure) == (("https://mirror.test",), True)
