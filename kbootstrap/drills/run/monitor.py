"""Monitor control-plane hosts and load balancers for VIP moves, leader elections and failure detections.

The hosts stream these events from their kernel and journal, so that nothing is polled while requests are timed.
"""

import re
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from kbootstrap.components.control_plane import etcd, kube_controller_manager, kube_scheduler
from kbootstrap.components.endpoint import health as endpoint
from kbootstrap.drills.model.timeline import Timeline
from kbootstrap.drills.results.result import EventKind
from kbootstrap.errors import KbootstrapError
from kbootstrap.layouts.catalogue import OWN
from kbootstrap.layouts.layout import Layout
from kbootstrap.shell import Script, joined, sh
from kbootstrap.transport.connection import Connection

UNITS = (etcd.UNIT, endpoint.UNIT, kube_controller_manager.UNIT, kube_scheduler.UNIT)

READY = "listens"
START_SECONDS = 10.0
END_SECONDS = 5.0

_ELECTED = re.compile(r"elected leader ([0-9a-f]+) at term (\d+)")
_LEASE = re.compile(r"[Ss]uccessfully acquired lease\W.*?\bkube-system/([a-z-]+)")
_UNREADY = re.compile(r"(\S+) is (unready): (.*)|(\S+) is ready$")
_GONE = re.compile(r"(\S+) (?:is gone|does not recover), connections ended: (\d+)")
_ADDRESS = re.compile(r"(Deleted )?\d+: .* inet (\S+)/32 ")


def script(fifo: str, seconds: float, layout: Layout = OWN) -> Script:
    """Return a script that streams address changes and daemon logs until `fifo` gets a line or `seconds` pass."""
    commands = (sh(t"ip -4 -oneline monitor address"), *layout.follow_logs(UNITS))
    # In dash, `$(jobs -p)` is empty. Reading the FIFO blocks without polling.
    streams = joined(sh(t'{command} 2>/dev/null & pids="$pids $!"') for command in commands)
    return sh(t"""\
mkdir -p "$(dirname {fifo})" && mkfifo {fifo} || exit 1
exec 3<>{fifo}
pids=
trap 'kill -KILL $pids 2>/dev/null; rm -f {fifo}' EXIT
trap exit HUP TERM
{streams}
echo {READY}
timeout --foreground {seconds:.0f} head -n 1 <&3
""")


@dataclass(frozen=True, slots=True)
class EventParser:
    """A parser that turns a host's output into timeline events. `members` maps hexadecimal etcd IDs to hosts."""

    host: str
    vip: str
    """The VIP to track. Empty for a host that cannot be its holder, whatever addresses it has."""
    members: Mapping[str, str]
    names: Mapping[str, str]
    """Hosts by address."""
    timeline: Timeline
    on_vip_change: Callable[[str, bool], None]
    """Called with the host and whether it now holds the VIP."""

    def parse(self, line: str) -> None:
        """Add the VIP move, election or proxy change that a line of the host's output reports to the timeline."""
        if match := _ADDRESS.match(line):
            if match[2] != self.vip:
                return
            self.on_vip_change(self.host, not match[1])
            if match[1]:
                self.timeline.note(EventKind.NOTE, f"{self.host} released the VIP", self.host)
            else:
                self.timeline.note(EventKind.VIP_MOVED, f"the VIP is on {self.host}", self.host)
        elif match := _ELECTED.search(line):
            name = self.members.get(match[1], match[1])
            self.timeline.note(EventKind.LEADER, f"etcd follows {name} (term {match[2]})", self.host)
        elif match := _LEASE.search(line):
            self.timeline.note(EventKind.LEADER, f"{match[1]} leads here", self.host)
        elif match := _UNREADY.fullmatch(line.strip()):
            server = match[1] or match[4]
            name = self.names.get(server, server)
            if match[2]:
                self.timeline.note(
                    EventKind.DETECTED, f"the proxy skips the apiserver of {name}: {match[3]}", self.host
                )
            else:
                self.timeline.note(EventKind.NOTE, f"the proxy uses the apiserver of {name} again", self.host)
        elif match := _GONE.fullmatch(line.strip()):
            name = self.names.get(match[1], match[1])
            message = f"connections to the apiserver of {name} closed by the proxy: {match[2]}"
            self.timeline.note(EventKind.NOTE, message, self.host)


@contextmanager
def monitoring(
    connections: Mapping[str, Connection],
    run: str,
    seconds: float,
    parser_for: Callable[[str], EventParser],
    layout: Layout = OWN,
) -> Iterator[None]:
    """Stream VIP, leader and proxy events from the hosts in this context. No stream resumes after a power-off."""
    fifo = f"/run/kbootstrap/lookout-{run}"
    started = {host: threading.Event() for host in connections}

    def listen(host: str, parser: EventParser) -> None:
        def on_line(line: str) -> None:
            if line.strip() == READY:
                started[host].set()
            else:
                parser.parse(line)

        with suppress(KbootstrapError):  # the host was powered off, or the drill has ended
            connections[host].run_script(script(fifo, seconds, layout), timeout=seconds + END_SECONDS, on_line=on_line)
        started[host].set()

    threads = [
        threading.Thread(target=listen, args=(host, parser_for(host)), name=f"monitor-{host}", daemon=True)
        for host in connections
    ]
    for thread in threads:
        thread.start()
    for event in started.values():
        event.wait(START_SECONDS)
    try:
        yield
    finally:
        for connection in connections.values():
            with suppress(KbootstrapError):
                connection.run(sh(t"[ ! -p {fifo} ] || echo 1<>{fifo}"), timeout=END_SECONDS)
        for thread in threads:
            thread.join(END_SECONDS)
