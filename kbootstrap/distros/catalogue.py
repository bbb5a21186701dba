"""The supported families of distributions, and the one that a host belongs to."""

from collections.abc import Callable, Collection

from kbootstrap.distros.debian import DEBIAN
from kbootstrap.distros.distro import Distro
from kbootstrap.distros.rhel import RHEL
from kbootstrap.facts.system.identity import HostIdentity
from kbootstrap.shell import Script, joined, sh

DISTROS: tuple[Distro, ...] = (DEBIAN, RHEL)

PRINT_IDS = Script('. /etc/os-release; echo "$ID ${ID_LIKE:-}"')
"""Shell code that prints the words for `distro_with`."""


def distro_with(ids: Collection[str]) -> Distro:
    """Return the family of a system with this ID and ID_LIKE. An unknown system is treated as Debian."""
    return next((distro for distro in DISTROS if any(name in ids for name in distro.ids)), DEBIAN)


def distro_of(identity: HostIdentity) -> Distro:
    """Return a host's family."""
    return distro_with((identity.os, *identity.os_like))


def for_own_distro(script: Callable[[Distro], Script]) -> Script:
    """Return shell code that runs the `script` of the host's family, for a host whose identity is not known yet."""
    patterns = {
        distro: joined((sh(t"*' {name} '*") for name in distro.ids), " | ") for distro in DISTROS if distro != DEBIAN
    }
    cases = joined(
        (sh(t"({pattern})\n{script(distro)}\n;;\n") for distro, pattern in (patterns | {DEBIAN: sh(t"*")}).items()), ""
    )
    return sh(t'case " $({PRINT_IDS}) " in\n{cases}esac')
