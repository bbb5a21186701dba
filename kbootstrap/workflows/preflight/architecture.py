"""Check a host's architecture, and the pitfalls of arm64 boards such as the Raspberry Pi."""

from collections.abc import Iterator

from kbootstrap.artifacts.artifact import ARCHITECTURES, Architecture
from kbootstrap.errors import Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.command import Succeeds
from kbootstrap.facts.system.identity import Identity
from kbootstrap.model.cluster import Cluster, Host

IS_64_BIT = Succeeds('[ "$(getconf LONG_BIT)" != 32 ]')
"""The 32-bit Raspberry Pi OS boots a 64-bit kernel, so `uname -m` does not tell."""
HAS_MEMORY_CGROUP = Succeeds("! grep -vqsw memory /sys/fs/cgroup/cgroup.controllers")
"""Also true with cgroup v1, which has no such file."""
ARCHITECTURE_FACTS = (IS_64_BIT, HAS_MEMORY_CGROUP)


def check_architecture(_cluster: Cluster, host: Host, facts: Facts) -> Iterator[Problem]:
    """Check that there are artifacts for the host, and that an arm64 host can run them."""
    machine = facts[Identity()].arch
    if machine not in ARCHITECTURES:
        hint = f"kbootstrap supports {' and '.join(ARCHITECTURES)}: install a 64-bit system, or use another machine"
        yield Problem.of(host.name, "system-architecture", f"its architecture is {machine}", hint)
    if ARCHITECTURES.get(machine) != Architecture.ARM64:
        return
    if not facts[IS_64_BIT]:
        hint = "install the arm64 edition of the operating system"
        yield Problem.of(host.name, "system-architecture", "runs a 32-bit system on a 64-bit kernel", hint)
    if host.is_node and not facts[HAS_MEMORY_CGROUP]:
        yield Problem.of(
            host.name,
            "system-cgroup",
            "its kernel's memory cgroup is off, and the kubelet needs it",
            "add cgroup_enable=memory to the kernel's command line (on a Raspberry Pi, to the first line of"
            " /boot/firmware/cmdline.txt) and reboot",
        )
