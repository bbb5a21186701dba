"""Conversion of Ansible's connection variables to an inventory's `ssh` settings."""

from kbootstrap.model.ansible.ssh_options import read_ssh_options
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
