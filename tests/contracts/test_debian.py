"""Debian packages enable their services, on installation or at a later upgrade."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from kbootstrap.components.host.packages import packages
from kbootstrap.steps.file import File
from kbootstrap.steps.package import Packages
from tests.support.golden.contexts import TOPOLOGIES, ctx

HELPER = shutil.which("deb-systemd-helper")
pytestmark = pytest.mark.skipif(HELPER is None or shutil.which("systemctl") is None, reason="this is no Debian")

CONFIGURED = """\
if deb-systemd-helper --quiet was-enabled {unit}; then deb-systemd-helper enable {unit}
else deb-systemd-helper update-state {unit}; fi
"""
"""What debhelper puts into a package's postinst. A service that is disabled is not started (deb-systemd-invoke)."""


class System:
    """An installed system below `root`, whose systemd does not run."""

    def __init__(self, root: Path) -> None:
        self.root = root
        for directory in ("usr/bin", "usr/lib/systemd/system", "etc/systemd/system", "run/systemd/system", "var/lib"):
            (root / directory).mkdir(parents=True)
        (root / "usr/bin/systemctl").touch(0o755)  # without one the helper knows no presets
        (root / "lib").symlink_to("usr/lib")

    def run(self, script: str) -> str:
        here = f'systemctl() {{ command systemctl --root={self.root} $(echo "$*" | sed s/--now//); }}\n'
        environment = {**os.environ, "DPKG_ROOT": str(self.root), "DPKG_MAINTSCRIPT_PACKAGE": "some"}
        done = subprocess.run(
            ["sh"], input=here + script, env=environment, capture_output=True, text=True, timeout=60, check=False
        )
        return done.stdout.strip()


@pytest.mark.parametrize("unit", ["nginx.service", "keepalived.service"])
@pytest.mark.parametrize(("ours", "state"), [(True, "disabled"), (False, "enabled")])
def test_services_stay_off_when_their_packages_are_upgraded(unit: str, ours: bool, state: str, tmp_path: Path) -> None:
    """Services are masked during installation, so Debian's helper records nothing. At an upgrade it treats them as
    new, and applies systemd's presets."""
    system = System(tmp_path)
    (tmp_path / "usr/lib/systemd/system" / unit).write_text(
        "[Service]\nExecStart=/bin/true\n[Install]\nWantedBy=multi-user.target\n"
    )
    steps = packages(ctx(TOPOLOGIES["vip"], "cp1"))
    for step in steps:
        if ours and isinstance(step, File):
            file = tmp_path / step.path.relative_to("/")
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_bytes(step.content)
    [installation] = (step for step in steps if isinstance(step, Packages))
    configured = CONFIGURED.format(unit=unit)
    system.run(f"({installation._without_services([unit.removesuffix('.service')], configured)})")
    assert system.run(f"systemctl is-enabled {unit}") == "disabled"
    system.run(configured)
    assert system.run(f"systemctl is-enabled {unit}") == state
