"""Recipes for base roots that imitate real hosts: a bare root plus the software typical of each kind."""

from collections.abc import Mapping
from dataclasses import replace
from importlib.resources import files

from kbootstrap.components.host import packages as wanted
from kbootstrap.lab.base import Recipe
from kbootstrap.lab.spec import Like

_PACKAGES: Mapping[Like, tuple[str, ...]] = {
    "cloud": ("systemd-resolved", "dnsmasq", "ca-certificates", "curl", "dbus"),
    "installer": ("ufw", "ca-certificates", "dbus"),
    "used": ("docker.io", "?exact-name(docker-cli)", "busybox-static"),  # a separate package since Debian 13
    "ubuntu": ("ca-certificates", "curl", "dbus", "python3"),
    "rhel": (
        *("dnf", "dnf-plugins-core", "rpm", "createrepo-c", "firewalld", "network-manager"),
        *("ca-certificates", "curl", "dbus", "gawk", "iptables"),
        # The binaries of these move into RPM packages; their libraries stay.
        *("nginx", "libnginx-mod-stream", "keepalived", "conntrack", "ethtool", "ipset", "ipvsadm", "logrotate"),
        *("jq", "openssl", "socat"),
    ),
}


def recipe(bare: Recipe, like: Like) -> Recipe:
    """Extend `bare`, the root file system recipe of a clean host, to imitate the kind of host `like`."""
    if like == "clean":
        return bare
    packages = f"packages='{' '.join(wanted.ALL)}'\n" if like == "cloud" else ""
    script = packages + (files(__package__) / f"{like}.sh").read_text()
    return replace(
        bare,
        name=f"{bare.name}-{like}",
        packages=(*bare.packages, *_PACKAGES[like]),
        after_install=f"{script}\n{bare.after_install}",
    )
