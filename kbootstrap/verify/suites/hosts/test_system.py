"""The operating system under everything: packages, modules, kernel parameters, swap, names."""

import pytest
from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.verify.layout import Package, Sysctl

TRACKED = "/proc/sys/net/netfilter/nf_conntrack_"
TRACKED_SHARE = 0.8
"""Of the connections that a kernel has room to remember. When all of it is taken, it drops new ones."""


def test_package(host: Remote, package: Package) -> None:
    """The package is installed."""
    assert host.package(package.name).is_installed, f"{package} is not installed; `kbootstrap up` installs it"


def test_module(host: Remote, module: str) -> None:
    """The kernel module is there."""
    if host.run("systemd-detect-virt --quiet --container").succeeded:
        pytest.skip("a container has the modules of the machine under it")
    loaded = host.file(f"/sys/module/{module}").is_directory
    built_in = host.run(f"grep -qs '/{module}\\.ko' /lib/modules/$(uname -r)/modules.builtin").succeeded
    assert loaded or built_in, f"the module {module} is not loaded"


def test_sysctl(host: Remote, sysctl: Sysctl) -> None:
    """The kernel parameter has its value."""
    value = host.check_output("sysctl --values %s", sysctl.name)
    assert value.split() == sysctl.value.split(), f"{sysctl} has another value"


def test_tracked_connections(host: Remote) -> None:
    """The kernel has room for more connections than it remembers now."""
    said = host.run(f"cat {TRACKED}count {TRACKED}max").stdout.split()
    if not said:
        pytest.skip("nothing on this host remembers connections")
    count, room = map(int, said)
    hint = f"{count} of {room}: have room for more with `host: {{sysctls: {{net.netfilter.nf_conntrack_max: …}}}}`"
    assert count < TRACKED_SHARE * room, hint


def test_swap(host: Remote, cluster: Cluster) -> None:
    """Swap is off."""
    if cluster.settings.host.swap == "allow":
        pytest.skip("the inventory allows swap")
    swaps = host.check_output("tail --lines=+2 /proc/swaps").splitlines()
    assert swaps == [], "swap is on, and kubelet's memory limits do not hold"


def test_names(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The other hosts' names lead to their addresses.

    Where a host's own name leads does not matter: its distribution may say 127.0.1.1, and daemons go by addresses.
    """
    if not cluster.settings.host.manage_hosts_file:
        pytest.skip("the inventory leaves names to others")
    wanted = {other.name: str(other.address) for other in cluster.peers(subject)}
    script = f"for name in {' '.join(wanted)}; do echo $name $(getent ahostsv4 $name | head -1); done"
    answers = [line.split() for line in host.run(script).stdout.splitlines()]
    found = {name: rest[0] if rest else "no address" for name, *rest in answers}
    wrong = {name: found.get(name, "no answer") for name, address in wanted.items() if found.get(name) != address}
    assert wrong == {}, "names lead elsewhere"
