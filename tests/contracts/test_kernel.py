"""How the kernel treats file capabilities, as in the published CoreDNS image, and the restrictions of containers."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from kbootstrap.components.cluster.core_addons import coredns
from kbootstrap.components.cluster.manifests import Manifests
from kbootstrap.health.preflight.kernel import IN_INITIAL_USER_NAMESPACE, READS_KERNEL_LOG, can_have
from tests.support.e2e.lxc import LXC, UNDO_LXC
from tests.support.golden.contexts import TOPOLOGIES, ctx

pytestmark = pytest.mark.skipif(os.getuid() != 0 or shutil.which("setcap") is None, reason="needs root and libcap2-bin")


def succeeds(script: str, *namespaces: str) -> bool:
    return subprocess.run(["unshare", "--mount", *namespaces, "sh", "-c", script], check=False).returncode == 0


@pytest.mark.skipif(not Path("/dev/kmsg").exists(), reason="needs /dev/kmsg")
def test_preflight_detects_the_restrictions_of_an_lxc_container() -> None:
    overcommit = can_have("vm.overcommit_memory", "1").command
    assert succeeds(f"{LXC}! ({READS_KERNEL_LOG.command}) && ! ({overcommit})")
    assert succeeds(f"{LXC}{can_have('vm.overcommit_memory', '0').command}")
    assert succeeds(f"{LXC}{UNDO_LXC}\n{READS_KERNEL_LOG.command}\n{overcommit}")


def test_preflight_detects_a_user_namespace() -> None:
    assert succeeds(IN_INITIAL_USER_NAMESPACE.command)
    assert succeeds(f"! ({IN_INITIAL_USER_NAMESPACE.command})", "--map-root-user")


def test_the_published_coredns_can_be_executed_in_its_pod(tmp_path: Path) -> None:
    """The kernel refuses a file whose capability is not in the bounding set, whether it would use it or not."""
    (step,) = coredns(ctx(TOPOLOGIES["vip"], "cp1"))
    assert isinstance(step, Manifests)
    deployment = next(item for item in step.objects if item["kind"] == "Deployment")
    (container,) = deployment["spec"]["template"]["spec"]["containers"]
    capabilities = container["securityContext"]["capabilities"]
    bounding = [f"-{name.lower()}" for name in capabilities["drop"]] + [
        f"+{name.lower()}" for name in capabilities.get("add", ())
    ]
    published = tmp_path / "coredns"
    shutil.copy("/bin/true", published)
    subprocess.run(["setcap", "cap_net_bind_service=+ep", published], check=True)
    subprocess.run(["setpriv", f"--bounding-set={','.join(bounding)}", published], check=True)
    with pytest.raises(subprocess.CalledProcessError):
        subprocess.run(["setpriv", "--bounding-set=-all", published], check=True, capture_output=True)
