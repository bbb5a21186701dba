"""The base roots of hosts that people have: a bare one, and what comes with such a host."""

from collections.abc import Mapping
from dataclasses import replace
from importlib.resources import files

from kbootstrap.components.host import packages as wanted
from kbootstrap.lab.base import Recipe
from kbootstrap.lab.spec import Like

_PACKAGES: Mapping[Like, tuple[str, ...]] = {
    "cloud": ("systemd-resolved", "dnsmasq", "ca-certificates", "curl", "dbus"),
    "installer": ("ufw", "ca-certificates", "dbus"),
    "used": ("docker.io", "?exact-name(docker-cli)", "busybox-static"),  # a package of its own since Debian 13
}


def recipe(bare: Recipe, like: Like) -> Recipe:
    """Of the base root of hosts `like` these; `bare` is that of clean ones."""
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
