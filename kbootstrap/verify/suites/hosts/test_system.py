"""The operating system: packages, modules, kernel parameters, swap and name resolution."""

import pytest
from testinfra.host import Host as Remote

from kbootstrap.distros.catalogue import PRINT_IDS, distro_with
from kbootstrap.distros.debian import DEBIAN
from kbootstrap.distros.distro import Distro
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.model.reference.thresholds import CONNTRACK_SHARE
from kbootstrap.shell import sh
from kbootstrap.verify.layout import Sysctl

CONNTRACK = "/proc/sys/net/netfilter/nf_conntrack_"


@pytest.fixture(scope="session")
def distro(host: Remote) -> Distro:
    """The host's family of distributions."""
    return distro_with(host.check_output(PRINT_IDS).split())


def test_package(host: Remote, distro: Distro, package: str) -> None:
    """The package is installed."""
    [name] = distro.package_names([package])
    # `host.package` misses an RPM that another one provides, and a Debian package installed for two architectures.
    listed = sh(t"{distro.list_packages} | grep -q '^{name} '")
    installed = (distro is DEBIAN and host.package(name).is_installed) or host.run(listed).succeeded
    assert installed, f"{name} is not installed; `kbootstrap up` installs it"


def test_module(host: Remote, module: str) -> None:
    """The kernel module is loaded."""
    if host.run(sh(t"systemd-detect-virt --quiet --container")).succeeded:
        pytest.skip("a container uses the modules of its host")
    loaded = host.file(f"/sys/module/{module}").is_directory
    built_in = host.run(sh(t"grep -qs '/{module}\\.ko' /lib/modules/$(uname -r)/modules.builtin")).succeeded
    assert loaded or built_in, f"the module {module} is not loaded"


def test_sysctl(host: Remote, sysctl: Sysctl) -> None:
    """The kernel parameter has the expected value."""
    assert str(host.sysctl(sysctl.name)).split() == sysctl.value.split(), f"{sysctl} has the wrong value"


def test_tracked_connections(host: Remote) -> None:
    """The conntrack table has spare capacity."""
    values = host.run(sh(t"cat {CONNTRACK}count {CONNTRACK}max")).stdout.split()
    if not values:
        pytest.skip("the host does not track connections")
    count, maximum = map(int, values)
    hint = f"{count} of {maximum}: raise the limit with `host: {{sysctls: {{net.netfilter.nf_conntrack_max: …}}}}`"
    assert count < CONNTRACK_SHARE * maximum, hint


def test_swap(host: Remote, subject: Host, cluster: Cluster) -> None:
    """Swap is off."""
    if cluster.settings_for(subject).host.swap == "allow":
        pytest.skip("the inventory allows swap")
    swaps = host.file("/proc/swaps").content_string.splitlines()[1:]
    assert swaps == [], "swap is on, so kubelet's memory limits are not enforced"


def test_names(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The other hosts' names resolve to their addresses.

    The host's own name is not checked: its distribution may map it to 127.0.1.1, and the daemons use addresses.
    """
    if not cluster.settings_for(subject).host.manage_hosts_file:
        pytest.skip("the inventory disables managing the hosts file")
    wanted = {other.name: str(other.address) for other in cluster.peers(subject)}
    script = sh(t"for name in {[*wanted]}; do echo $name $(getent ahostsv4 $name | head -1); done")
    rows = [line.split() for line in host.run(script).stdout.splitlines()]
    found = {name: rest[0] if rest else "no address" for name, *rest in rows}
    wrong = {name: found.get(name, "no response") for name, address in wanted.items() if found.get(name) != address}
    assert wrong == {}, "these names do not resolve to their hosts' addresses"
