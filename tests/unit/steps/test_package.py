"""Packages that bring a service: it stays off, however the installation ends."""

from pathlib import Path

from kbootstrap.distros.facts import InstalledPackages
from kbootstrap.facts.fact import Facts
from kbootstrap.steps.package import INSTALLED, Packages
from tests.support.dpkg_world import PackageWorld


def calls_of_systemd(world: PackageWorld, ending: str) -> list[str]:
    """Return the systemctl calls made while installing `some`, which has a service. `ending` replaces apt."""
    step = Packages(("some",), services={"some": "some.service", "other": "other.service"})
    change = step.diff(Facts({InstalledPackages(): {}}), frozenset())
    assert change is not None
    log = world.root / "calls"
    prelude = f'systemctl() {{ echo "$*" >>{log}; }}\ntell() {{ :; }}\n'
    script = change.script.replace(INSTALLED, f"{world.root}/names").replace("apt-get", ending)
    world.run(f"{prelude}(\n{script}\n)")
    assert (world.root / "names").read_text() == "some\n"
    return log.read_text().splitlines()


def test_a_service_is_off_when_its_installation_ends(tmp_path: Path) -> None:
    for ending in ("true", "false", "kill -HUP $$; false"):
        world = PackageWorld(tmp_path / str(len(ending)))
        calls = calls_of_systemd(world, ending)
        assert calls[0] == "mask --no-reload --runtime --quiet some.service", ending
        assert calls[1:] == [
            "unmask --no-reload --runtime --quiet some.service",
            "unmask --no-reload --quiet some.service",
            "disable --quiet some.service",
            "stop some.service",
            "daemon-reload",
        ], ending
