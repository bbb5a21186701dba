"""The files that a support bundle holds for each host, and the read-only script that collects them."""

import secrets
from collections.abc import Mapping
from dataclasses import dataclass

from kbootstrap.components.binaries import OPT
from kbootstrap.components.cluster.kubectl import kubectl
from kbootstrap.components.control_plane import kube_apiserver
from kbootstrap.components.endpoint import edge, fitness, health, keepalived, nginx
from kbootstrap.components.footprint import ALL_UNITS
from kbootstrap.components.monitoring import watchdog
from kbootstrap.components.node import containerd, flannel, kube_proxy, kubelet
from kbootstrap.errors import KbootstrapError
from kbootstrap.facts.installed.runs import HOST_JOURNAL
from kbootstrap.facts.network.resolver import RESOLV_CONF
from kbootstrap.facts.system.sysctls import SYSCTL_FILE
from kbootstrap.masking.text import mask
from kbootstrap.model.cluster import Host
from kbootstrap.shell import Script, joined, quote, sh
from kbootstrap.transport.connection import Connection
from kbootstrap.transport.log import log_as
from kbootstrap.transport.timeouts import scale_assignment, scaled

COMMAND_SECONDS, HOST_SECONDS = 15, 120
"""Timeouts for one command and for all commands of a host, before scaling."""
FILE_BYTES = 2**20
"""The size limit of each file."""

CONFIGURATION = (
    *(kubelet.CONFIG, kube_proxy.CONFIG, containerd.CONFIG, flannel.NETWORK_CONFIG, kube_apiserver.AUDIT_POLICY),
    *(nginx.CONFIG, health.SERVERS, edge.CONFIG, keepalived.CONFIG, SYSCTL_FILE, RESOLV_CONF),
    *(health.JOB.config, fitness.JOB.config, watchdog.JOB.config),
)
"""The only configuration files that are read. Never add a file that can hold keys or credentials."""

_SYSTEM = {
    "versions.txt": sh(t"cat /etc/os-release; uname -a; find {OPT} -maxdepth 2 -name current -printf '%h %l\\n'"),
    "history.jsonl": sh(t"tail -n 60 {HOST_JOURNAL}"),
    "units.txt": sh(t"systemctl list-units --all --no-pager {ALL_UNITS}; systemctl --failed --no-pager"),
    "addresses.txt": sh(t"ip address"),
    "routes.txt": sh(t"ip rule; ip route show table all"),
    "sockets.txt": sh(t"ss --listening --numeric --tcp --udp --processes"),
    "memory.txt": sh(t"date --utc; uptime; free --mebi; grep -r . /proc/pressure"),
}
_API = {
    # Tables only: the objects themselves contain environment variables and annotations.
    "api/nodes.txt": kubectl(sh(t"get nodes --output=wide")),
    "api/pods.txt": kubectl(sh(t"get pods --all-namespaces --output=wide")),
    "api/events.txt": kubectl(sh(t"get events --all-namespaces")),
}


@dataclass(frozen=True, slots=True)
class HostFiles:
    """A host's diagnostic files by name, with secrets masked, and any error that ended their collection early."""

    files: Mapping[str, str]
    error: str | None = None


def collect_host(connection: Connection, host: Host, seconds: int, size: int) -> HostFiles:
    """Collect a host's files, each cut at `size` bytes, with the journals of the last `seconds`.

    Keeps the files that arrived before a failure.
    """
    boundary, commands = secrets.token_hex(16), _commands(host, seconds, size)
    script = scale_assignment(connection.scale) + joined(
        (sh(t"printf '\\n%s %s\\n' {boundary} {name}\n{command}\n") for name, command in commands.items()), ""
    )
    try:
        with log_as("collect the support bundle"):
            result = connection.run_script(sh(t"set -a\n{script}"), timeout=HOST_SECONDS * connection.scale)
        output, error = result.text, None if result.ok else f"collection ended with exit code {result.exit_code}"
    except KbootstrapError as failure:
        output, error = failure.output or "", failure.message
    sections = (section.partition("\n") for section in output.split(f"{boundary} ")[1:])
    files = {name: f"{mask(text.strip())}\n" for name, _, text in sections if name in commands and text.strip()}
    return HostFiles(files, error)


def _commands(host: Host, seconds: int, size: int) -> dict[str, Script]:
    """Return the shell command that produces each support-bundle file. Those most likely to hang come last."""
    # Read from the newest entry backward, so that the limits cut off the oldest.
    journal = sh(t"journalctl --quiet --no-pager --utc --output=short-iso-precise --reverse --since=-{seconds}s")
    sources = {"kernel": "_TRANSPORT=kernel"} | {unit: f"--unit={unit}" for unit in ALL_UNITS}
    return {
        **{name: _bounded(command, size) for name, command in _SYSTEM.items()},
        **{f"files{path}": _bounded(sh(t"[ ! -e {path} ] || cat {path}"), size) for path in CONFIGURATION},
        **{f"units/{unit}": _bounded(sh(t"systemctl cat {unit} 2>/dev/null || :"), size) for unit in ALL_UNITS},
        **{
            f"journals/{name}.log": sh(t"{_bounded(sh(t'{journal} {source}'), size)} | tac")
            for name, source in sources.items()
        },
        **{name: _bounded(command, FILE_BYTES) for name, command in _API.items() if host.is_control_plane},
        "disks.txt": _bounded(sh(t"df --local --human-readable; df --local --inodes"), size),
    }


def _bounded(command: Script, size: int) -> Script:
    """Wrap a command with a timeout and a low priority, and cut its output at a line end before `size` bytes."""
    run = sh(t"timeout --kill-after=2 {scaled(COMMAND_SECONDS)} nice sh -c {quote(command)} 2>&1 </dev/null")
    cut = f'(n += length($0) + 1) > {size} {{ print "[cut at {size} bytes]"; exit }} 1'
    return sh(t"{{ {run} || echo \"[exit code $?]\"; }} | awk '{cut}'")
