"""The systemd units of daemons. They share one template, so that they restart, stop and are sandboxed alike."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, fields
from pathlib import PurePosixPath
from typing import Literal

from kbootstrap.model.proxy_config import ProxyConfig
from kbootstrap.render.renderer import render_in
from kbootstrap.resources import directory
from kbootstrap.steps.file import File
from kbootstrap.steps.step import Step
from kbootstrap.steps.unit import Unit

UNIT_DIRECTORY = PurePosixPath("/etc/systemd/system")
NGINX = "/usr/sbin/nginx"

PRIVATE = 0o600
"""The mode that the CIS benchmark asks for in the unit files of etcd, the control plane and the kubelet."""

HTTP2_PING: Mapping[str, str] = frozendict({"HTTP2_READ_IDLE_TIMEOUT_SECONDS": "5", "HTTP2_PING_TIMEOUT_SECONDS": "5"})
"""Makes client-go ping a connection after 5 s of silence and close it after another 5 s. With the defaults of 30 and
15 s, a client would hang that long when its apiserver loses power."""

NETWORK_SANDBOX: Mapping[str, str] = frozendict(
    {
        "LockPersonality": "yes",
        "NoNewPrivileges": "yes",
        "PrivateTmp": "yes",
        "ProtectClock": "yes",
        "ProtectHome": "yes",
        "ProtectKernelLogs": "yes",
        "ProtectSystem": "full",
        "RestrictSUIDSGID": "yes",
        "SystemCallArchitectures": "native",
    }
)
"""Sandbox for daemons that change the host's network: they keep their capabilities, but cannot write /usr or /etc."""

STRICT_SANDBOX: Mapping[str, str] = frozendict(
    {
        **NETWORK_SANDBOX,
        "CapabilityBoundingSet": "",
        "PrivateDevices": "yes",
        "ProtectControlGroups": "yes",
        "ProtectKernelModules": "yes",
        "ProtectKernelTunables": "yes",
        "ProtectSystem": "strict",
        "RestrictAddressFamilies": "AF_INET AF_INET6 AF_NETLINK AF_UNIX",
        "RestrictNamespaces": "yes",
        "RestrictRealtime": "yes",
    }
)
"""Sandbox for daemons that only use the network and their own files."""

CRITICAL_POD_OOM_SCORE = -997
"""The score that the kubelet gives critical static pods (pkg/kubelet/qos); control-plane units get the same."""
NODE_OOM_SCORE = -999
"""The score that the kubelet gives itself and the container runtime."""


@dataclass(frozen=True, slots=True)
class ServiceFile(File):
    """A step that writes the unit file of a service that runs `command`."""

    command: Sequence[str] = field(default=(), repr=False)


@dataclass(frozen=True, slots=True)
class Service:
    """The settings of a daemon's systemd service. `command` is a binary and its arguments, unquoted.

    The unit restarts indefinitely: a daemon waits for its peers by restarting, so a cold start of all hosts needs no
    manual intervention. Times are in seconds.
    """

    description: str
    documentation: str
    command: Sequence[str]
    limit_nofile: int
    type: Literal["exec", "notify"] = "exec"
    after: tuple[str, ...] = ()
    before: tuple[str, ...] = ()
    environment: Mapping[str, str] = field(default_factory=dict)
    environment_file: PurePosixPath | None = None
    before_start: tuple[str, ...] = ()
    after_start: tuple[str, ...] = ()
    after_stop: tuple[str, ...] = ()
    reload: tuple[str, ...] = ()
    restart_seconds: float = 1
    start_seconds: int = 90
    stop_seconds: int = 90
    oom_score: int = 0
    options: Mapping[str, str] = field(default_factory=dict)
    """Additional lines of the [Service] section."""
    mode: int = 0o644
    """The mode of the unit file."""

    def file(self, name: str) -> File:
        """Return the step that writes the systemd unit file. `name` includes the suffix, as in `etcd.service`."""
        values = {item.name: getattr(self, item.name) for item in fields(self)} | {
            "after": " ".join(("network-online.target", *self.after)),
            "environment": [unit_word(f"{key}={value}", dollar="$") for key, value in self.environment.items()],
            "command": [unit_word(part) for part in self.command],
        }
        text = render_in(directory("templates"), "systemd/service.j2", **values)
        return ServiceFile(unit_path(name), text.encode(), self.mode, command=tuple(self.command), may_be_taken=True)

    def steps(self, name: str, *inputs: PurePosixPath) -> list[Step]:
        """Write the unit file and run the unit. It restarts when that file or one of `inputs` changes."""
        return [self.file(name), Unit(name, (unit_path(name), *inputs))]


def http_service(
    description: str,
    config: PurePosixPath,
    runtime: PurePosixPath,
    limit: int,
    after: tuple[str, ...] = (),
    before_start: tuple[str, ...] = (),
) -> Service:
    """The unit of an HTTP nginx with its own configuration, which is tested before each start and reload."""
    command = (NGINX, "-c", str(config))
    test = f"{' '.join(command)} -t -q"
    return Service(
        description=description,
        documentation="https://nginx.org/en/docs/http/ngx_http_proxy_module.html",
        command=(*command, "-g", "daemon off;"),
        limit_nofile=limit,
        after=after,
        before_start=(test, *before_start),
        reload=(test, f"{' '.join(command)} -s reload"),
        stop_seconds=5,
        options={"RuntimeDirectory": runtime.name, "KillSignal": "SIGQUIT", "KillMode": "mixed", **NETWORK_SANDBOX},
    )


def unit_file(name: str, content: bytes) -> File:
    """Return the step that writes a unit with a name that the user may have chosen too, such as `etcd-backup.timer`."""
    return File(unit_path(name), content, may_be_taken=True)


def unit_path(name: str) -> PurePosixPath:
    """The path of a kbootstrap unit file."""
    return UNIT_DIRECTORY / name


def proxy_file(path: PurePosixPath, proxy: ProxyConfig) -> File:
    """The environment file with a daemon's HTTP proxy variables. It is private, whereas systemd shows a unit's own."""
    lines = "".join(f"{name}={value}\n" for name, value in proxy.environment.items())
    return File(path, lines.encode(), 0o600, secret=True)


def flags(wanted: Mapping[str, object], extra: Mapping[str, str]) -> tuple[str, ...]:
    """Format `--name=value` flags, repeated for each value of a tuple. `extra` (from the inventory) wins."""
    return tuple(
        f"--{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name, given in {**wanted, **extra}.items()
        for value in (given if isinstance(given, tuple) else (given,))
    )


def unit_word(text: str, dollar: str = "$$") -> str:
    """Quote one word of a unit file line. systemd expands `%` everywhere, and `$` in commands only."""
    escaped = text.replace("\\", "\\\\").replace("%", "%%").replace("$", dollar)
    if escaped and not any(char in escaped for char in " \t\r\n\"';"):
        return escaped
    return '"' + escaped.replace('"', '\\"').replace("\n", "\\n").replace("\r", "\\r") + '"'
