"""Exempts kbootstrap's services from needrestart, which Ubuntu runs after unattended upgrades.

It would restart them without moving VIPs and requests away, perhaps on several hosts at once. `patch` does that safely.
"""

from collections.abc import Iterable
from pathlib import PurePosixPath

from kbootstrap.components.context import HostContext
from kbootstrap.steps.file import Directory, File
from kbootstrap.steps.step import Step

CONFIG = PurePosixPath("/etc/needrestart/conf.d/kbootstrap.conf")


def exempt_services(ctx: HostContext, units: Iterable[str]) -> list[Step]:
    """Write the exemptions, also where needrestart is not installed yet. It still lists the services as deferred."""
    if not ctx.distro.has_needrestart:
        return []
    names = sorted(unit.removesuffix(".service") for unit in units if unit.endswith(".service"))
    text = "# Written by kbootstrap; changes here are overwritten. Use `kbootstrap patch` to restart these.\n"
    text += "".join(f"$nrconf{{override_rc}}{{qr(^{name}\\.service$)}} = 0;\n" for name in names)
    return [Directory(CONFIG.parent), File(CONFIG, text.encode())]
