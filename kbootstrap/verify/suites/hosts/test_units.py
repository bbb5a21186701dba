"""The daemons: enabled, running and up to date."""

import pytest
from testinfra.host import Host as Remote

from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.shell import Script, sh
from kbootstrap.verify import layout

DISTRIBUTION_UNITS = ("nginx", "keepalived")
"""Distribution units that would take the cluster's ports or the VIP at the next boot."""


def test_runs(host: Remote, unit: str) -> None:
    """The daemon is running."""
    assert host.service(unit).is_running, f"on the host, see: journalctl -u {unit}"


def test_starts_at_boot(host: Remote, unit: str) -> None:
    """The daemon starts at boot."""
    # `is_enabled` also accepts a unit that is static, or enabled only until the next boot.
    state = host.service(unit).systemd_properties.get("UnitFileState", "")
    assert state == "enabled", f"{unit} would not start after a reboot"


def test_current(host: Remote, subject: Host, cluster: Cluster) -> None:
    """The daemons run the installed binaries, and systemd has loaded the current unit files."""
    shown = {unit: host.service(unit).systemd_properties for unit in layout.units(cluster, subject)}
    unread = sorted(unit for unit, state in shown.items() if state.get("NeedDaemonReload") == "yes")
    assert unread == [], "systemd has not reloaded these unit files since they changed"
    binaries = [f"/proc/{state['MainPID']}/exe" for state in shown.values() if state.get("MainPID", "0") != "0"]
    # A running binary that was deleted and then restored with the same content counts as unchanged.
    changed = Script('case $file in *" (deleted)") cmp -s $exe "${file% (deleted)}" || echo "$file" ;; esac')
    replaced = host.run(sh(t"for exe in {binaries}; do file=$(readlink $exe); {changed}; done")).stdout.splitlines()
    assert replaced == [], "these binaries were replaced without a restart"


def test_strangers(host: Remote, cluster: Cluster) -> None:
    """The distribution's own nginx and keepalived services are inactive."""
    if cluster.settings.endpoint.address and not cluster.vips:
        pytest.skip("they may be your load balancer")
    # Not `is_running`: a unit that has failed, or is still starting, will try again.
    states = {unit: host.service(unit).systemd_properties.get("ActiveState") for unit in DISTRIBUTION_UNITS}
    running = sorted(unit for unit, state in states.items() if state not in ("inactive", None))
    assert running == [], "these units may take the cluster's ports"
