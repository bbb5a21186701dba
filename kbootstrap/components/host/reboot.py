"""Reboot of a host, to activate a new kernel or other packages."""

from kbootstrap.components.site import Site
from kbootstrap.steps.reboot import Reboot
from kbootstrap.steps.step import Step


def reboot(site: Site) -> list[Step]:
    """Reboot once if a run has marked the host or its packages require it."""
    return [Reboot()]
