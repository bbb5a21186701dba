"""Conversion of Ansible's connection variables to an inventory's `ssh` settings."""

import re
import shlex
from dataclasses import dataclass, field
from getopt import GetoptError, gnu_getopt
from pathlib import PurePath

from kbootstrap.model.ansible.variables import Notes, Variables

Entry = dict[str, object]

_LOGIN = {
    "user": ("ansible_user", "ansible_ssh_user"),
    "port": ("ansible_port", "ansible_ssh_port"),
    "identity_file": ("ansible_ssh_private_key_file", "ansible_private_key_file"),
}
_ARGUMENTS = ("ansible_ssh_args", "ansible_ssh_common_args", "ansible_ssh_extra_args")
_LOGIN_PASSWORDS = ("ansible_password", "ansible_ssh_pass", "ansible_ssh_password")
_SUDO_PASSWORDS = ("ansible_become_pass", "ansible_become_password", "ansible_sudo_pass")
_EXPECTED = {
    "ansible_become_user": ("root",),
    "ansible_become_method": ("sudo", "ansible.builtin.sudo"),
    "ansible_connection": ("ssh", "smart", "paramiko", "ansible.builtin.ssh"),
}
"""Variables that need no note as long as they have one of these values."""
_TRUE = frozenset(("true", "yes", "on", "1"))

_FLAGS = "46AaCfGgKkMNnqsTtVvXxYyB:b:c:D:E:e:F:I:i:J:L:l:m:O:o:P:p:Q:R:S:W:w:"
"""ssh's flags, in getopt syntax."""
_SETTINGS = {"-J": "proxyjump", "-F": "config", "-i": "identityfile", "-p": "port", "-l": "user", "-W": "forward"}
"""Flags that are equivalent to an ssh option."""
_KEYS = {"config": "config_file", "identityfile": "identity_file", "port": "port", "user": "user"}


def import_login(variables: Variables, notes: Notes) -> Entry:
    """Return a host's `ssh` settings, converted from its Ansible connection variables."""
    entry: Entry = {}
    jump_key = None
    for name in _ARGUMENTS:
        options = read_ssh_options(variables.text(name))
        entry |= options.entry
        jump_key = options.jump_key or jump_key
        notes.urgent.update(f"{name}: {lost}" for lost in options.lost)
        notes.others.update(f"{name}: {ignored} is not imported" for ignored in options.ignored)
    entry |= {key: given for key, names in _LOGIN.items() if (given := variables.text(*names))}
    port = entry.get("port")
    if isinstance(port, str) and port.isdecimal():
        entry["port"] = int(port)
    if isinstance(jump := entry.get("jump"), list):  # %r is ssh's token for the remote user
        entry["jump"] = [hop.replace("%r@", f"{entry['user']}@" if "user" in entry else "") for hop in jump]
    note_jump_key(jump_key, entry, notes)
    _import_sudo(variables, entry, notes)
    for name, expected in _EXPECTED.items():
        value = variables.text(name) or expected[0]
        if value not in expected:
            notes.urgent[f"{name}: {value} is not supported"] += 1
    return entry


def note_jump_key(key: object, entry: Entry, notes: Notes) -> None:
    """Note that a jump host's key cannot be imported, unless it is also the target host's key."""
    if key not in (None, entry.get("identity_file")):
        notes.urgent[f"the jump host's key {key} is not imported: set it for that host in ~/.ssh/config"] += 1


def _import_sudo(variables: Variables, entry: Entry, notes: Notes) -> None:
    become = variables.text("ansible_become")
    user = entry.get("user", "root")
    if become and user != "root" and become.lower() not in _TRUE:
        notes.urgent[f"ansible_become is off for {user}: kbootstrap needs root and will use sudo"] += 1
    for name in _LOGIN_PASSWORDS:
        if variables.has(name):
            notes.urgent[f"{name} is not imported: log in with a key (ssh.identity_file, or an agent)"] += 1
    for name in _SUDO_PASSWORDS:
        if variables.has(name):
            entry["sudo_password"] = "prompt"  # noqa: S105 - a source, not a password
            text = f"{name} is not imported: ssh.sudo_password prompts for it, or can name a variable or file"
            notes.urgent[text] += 1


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
