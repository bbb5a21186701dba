"""Conversion of Ansible's extra ssh arguments to inventory settings, where possible."""

import re
import shlex
from dataclasses import dataclass, field
from getopt import GetoptError, gnu_getopt
from pathlib import PurePath

_FLAGS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
"""ssh's flags, in getopt syntax."""
_SETTINGS = {"-J": "proxyjump", "-F": "config", "-i": "identityfile", "-p": "port", "-l": "user", "-W": "forward"}
"""Flags that are equivalent to an ssh option."""
_KEYS = {"config": "config_file", "identityfile": "identity_file", "port": "port", "user": "user"}


@dataclass(slots=True)
class SshOptions:
    """Ansible's extra ssh arguments, split into inventory settings and those that cannot be converted."""

    entry: dict[str, object] = field(default_factory=dict)
    """Keys of an inventory's `ssh`."""
    lost: list[str] = field(default_factory=list)
    """Notes about unconverted arguments without which the host may be unreachable."""
    jump_key: str | None = None
    """The jump host's private key, which an inventory cannot express."""
    ignored: list[str] = field(default_factory=list)
    """The remaining arguments, without their values, which may be secret."""


def read_ssh_options(text: str) -> SshOptions:
    """Parse arguments such as `-J admin@bastion -o StrictHostKeyChecking=no`."""
    result = SshOptions()
    try:
        settings, words = _parse(text)
    except ValueError, GetoptError:
        result.lost.append("the arguments cannot be parsed")
        return result
    for key, value in settings:
        _import_option(key, value, result)
    result.ignored += words
    return result


def _parse(text: str) -> tuple[list[tuple[str, str]], list[str]]:
    """Split arguments into options and other words. As in ssh, the first value of an option wins."""
    flags, words = gnu_getopt(shlex.split(text), _FLAGS)
    settings: dict[str, str] = {}
    for flag, value in flags:
        key = _SETTINGS.get(flag, flag)
        if flag == "-o":
            key, _, value = re.sub(r"\s*[=\s]\s*", "=", value.strip(), count=1).partition("=")  # noqa: PLW2901
        settings.setdefault(key.lower() if len(key) > 2 else key, value)
    return list(settings.items()), words


def _import_option(key: str, value: str, result: SshOptions) -> None:
    if key == "proxyjump":
        result.entry["jump"] = [part.strip() for part in value.split(",")]
    elif key == "proxycommand":
        _import_proxy_command(value, result)
    elif key == "stricthostkeychecking":
        result.entry["host_keys"] = "strict" if value.lower() in ("yes", "ask") else "accept-new"
    elif key == "userknownhostsfile" and value != "/dev/null":
        result.entry["known_hosts"] = value
    elif key in _KEYS:
        result.entry[_KEYS[key]] = value
    else:
        result.ignored.append(key if key.startswith("-") else f"-o {key}")


def _import_proxy_command(command: str, result: SshOptions) -> None:
    """Convert a ProxyCommand (`ssh -W %h:%p [user@]host` or its netcat form) to a jump host; report any other."""
    program, _, arguments = command.strip().partition(" ")
    try:
        settings, words = _parse(arguments)
    except ValueError, GetoptError:
        settings, words = [], []
    options = dict(settings)
    if PurePath(program).name != "ssh" or not words or not ("forward" in options or words[1:2] in (["nc"], ["netcat"])):
        result.lost.append("its ProxyCommand is not a plain `ssh -W %h:%p [user@]host`: add ssh.jump")
        return
    user, _, host = words[0].rpartition("@")
    user = options.get("user", user)
    port = f":{options['port']}" if "port" in options else ""
    before = options["proxyjump"].split(",") if "proxyjump" in options else []
    result.entry["jump"] = [*before, f"{user}@{host}{port}" if user else f"{host}{port}"]
    result.jump_key = options.get("identityfile")
