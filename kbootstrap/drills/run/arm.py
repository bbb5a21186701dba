"""Schedule ("arm") a fault's undo on the hosts before injecting it, so that they recover without the control machine.

Each host gets a directory with the undo script and a marker file that identifies the drill, and a systemd timer that
runs the script. `run_undo` runs the same script, then removes the timer and the directory.
"""

import json
from collections.abc import Mapping

from kbootstrap.engine.lock import LockOwner
from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.fact import read_facts
from kbootstrap.facts.installed.drills import DIRECTORY, MARKER_FILE, REVERTED_FILE, DrillMarker, DrillMarkerFile
from kbootstrap.shell import Script, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.parallel import on_all

UNIT = "kbootstrap-drill-undo"
UNDO = DIRECTORY / "undo.sh"

ARM_SECONDS = 30.0
RETRY_SECONDS = 10.0
"""The delay before the host retries a failed undo."""

UNDO_SECONDS = 300.0
"""Timeout for an undo: enough for an etcd member to rejoin and its apiserver to start on a busy host."""


def arm_script(undo: Script, mark: DrillMarker, seconds: float) -> Script:
    """Return the script that starts or resets a timer that runs `undo` after `seconds`, and retries it until it works.

    `undo` must be safe to run repeatedly and concurrently.
    """
    marker = {"run": mark.run, "drill": mark.drill, "who": mark.who, "since": mark.since}
    return sh(t"""\
set -eu
umask 077
mkdir -p {DIRECTORY}
rm -f {REVERTED_FILE}
cat >{UNDO} <<'END_OF_UNDO'
#!/bin/sh
# Written by kbootstrap: undoes what the drill {mark.drill} does to this host.
{undo}
END_OF_UNDO
printf '%s\\n' {json.dumps(marker)} >{MARKER_FILE}
sync {UNDO} {MARKER_FILE}
systemctl stop {UNIT}.timer 2>/dev/null || true
systemd-run --quiet --collect --unit={UNIT} --on-active={seconds:.0f}s --timer-property=AccuracySec=100ms \\
  --property=Restart=on-failure --property=RestartSec={RETRY_SECONDS:.0f}s \\
  /bin/sh -c 'sh {UNDO} && date --utc +%FT%TZ >{REVERTED_FILE}'
""")


BY_TIMER = "undone-by-itself"

UNDO_SCRIPT = sh(t"""\
set -u
[ -e {UNDO} ] || exit 0
systemctl stop {UNIT}.timer 2>/dev/null || true
[ ! -e {REVERTED_FILE} ] || echo {BY_TIMER}
sh {UNDO} || exit 1
systemctl stop {UNIT}.service 2>/dev/null || true
rm -rf {DIRECTORY}
""")
"""Script that runs the armed undo now, if any, and cleans up. It prints BY_TIMER if the timer had already run it."""


def drill_marker(owner: LockOwner, drill: str) -> DrillMarker:
    """Build the record that a drill leaves on a host to identify itself: its run ID, name, user and start time."""
    return DrillMarker(owner.run, drill, owner.who, owner.since)


def arm(connections: Mapping[str, Connection], undos: Mapping[str, Script], mark: DrillMarker, seconds: float) -> None:
    """Schedule each host's undo script to run after `seconds`. If this raises, the fault must not be injected."""

    def arm_host(host: str, connection: Connection) -> None:
        result = connection.run_script(arm_script(undos[host], mark, seconds), timeout=ARM_SECONDS)
        result.require("cannot schedule the automatic undo of the fault")

    on_all({host: connections[host] for host in undos}, arm_host)


def run_undo(connections: Mapping[str, Connection]) -> tuple[str, ...]:
    """Run every host's scheduled undo script now. Return the hosts where the timer had already run it.

    Raises CommandFailed or a connection error.
    """

    def heal_host(_host: str, connection: Connection) -> bool:
        result = connection.run_script(UNDO_SCRIPT, timeout=UNDO_SECONDS)
        return BY_TIMER in result.require("could not undo the fault", hint=f"on the host: sh -x {UNDO}").text.split()

    return tuple(host for host, by_timer in on_all(connections, heal_host).items() if by_timer)


def read_markers(connections: Mapping[str, Connection]) -> dict[str, DrillMarker]:
    """Return the marker files that interrupted drills left, by host. Hosts that cannot be read are omitted."""
    mark = DrillMarkerFile()

    def read_marker(_host: str, connection: Connection) -> DrillMarker | None:
        try:
            return read_facts(connection, (mark,))[mark]
        except KbootstrapError:
            return None

    markers = on_all(connections, read_marker)
    return {host: marker for host, marker in markers.items() if marker is not None}
