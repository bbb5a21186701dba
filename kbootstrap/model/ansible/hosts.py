"""The hosts of an Ansible inventory, with their addresses, SSH settings, labels and taints."""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import AddressValueError, IPv4Address

from kbootstrap.errors import Problem
from kbootstrap.model.ansible.login import Entry, import_login, note_jump_key
from kbootstrap.model.ansible.roles import BASTIONS, LOAD_BALANCER, members
from kbootstrap.model.ansible.variables import ImportState, Variables, as_text
from kbootstrap.model.cluster import MAX_NODE_NAME

_NAMES = ("k8s_nodename", "node_name")
_INTERNAL_ADDRESSES = ("ip", "access_ip", "private_ip", "internal_ip", "node_ip")
_SSH_ADDRESSES = ("ansible_host", "ansible_ssh_host")
"""The variables with the address that other hosts use (internal) and the one that Ansible uses for SSH."""


_INVALID = re.compile(r"[^a-z0-9]+")


@dataclass(slots=True)
class Host:
    """An imported host; `address` is the one that the other hosts use."""

    name: str
    roles: Sequence[str]
    address: str | None
    ssh_address: str
    login: Entry
    kubernetes: Entry

    @property
    def is_load_balancer(self) -> bool:
        return LOAD_BALANCER in self.roles

    def entry(self, shared_login: Entry) -> Entry:
        """Return the host's inventory entry, without the SSH settings that are in `shared_login`."""
        login = {key: given for key, given in self.login.items() if key not in shared_login}
        entry = {
            "address": self.address,
            "ssh_address": self.ssh_address if self.ssh_address != self.address else None,
            **self.kubernetes,
            "roles": self.roles,
            "ssh": login,
        }
        return {key: given for key, given in entry.items() if given}


def import_hosts(state: ImportState, roles: dict[str, list[str]]) -> list[Host]:
    """Convert each Ansible host in `roles` to a Host, renaming it if its name is not valid."""
    names = host_names({host: state.variables(host).text(*_NAMES) or host for host in roles})
    for host, name in names.items():
        if host != name:
            state.notes.others[f"{host} is renamed to {name}: names must be short DNS names"] += 1
    hosts = [_import_host(host, names[host], roles[host], state) for host in roles]
    _add_jump_host(hosts, state)
    return hosts


def _import_host(ansible_name: str, name: str, roles: Sequence[str], state: ImportState) -> Host:
    variables = state.variables(ansible_name)
    login, ssh_address = _import_ssh(ansible_name, state)
    inner = [given for key in _INTERNAL_ADDRESSES if is_address(given := variables.text(key))]
    address = next(filter(is_address, (*inner, ssh_address)), None)
    if address is None:
        hint = f"set the address that the other hosts use in the Ansible inventory: {ansible_name} ip=ADDRESS"
        state.problems.append(Problem(f"{ansible_name} has no IPv4 address", hint=hint))
    for other in {*inner} - {address}:
        state.notes.urgent[f"{name}: the other hosts reach it at {address}, not at {other}"] += 1
    return Host(name, roles, address, ssh_address, login, _import_labels_and_taints(variables))


def _import_ssh(host: str, state: ImportState) -> tuple[Entry, str]:
    """Return a host's SSH settings and SSH address. The address may have a `user@` prefix."""
    variables = state.variables(host)
    login = import_login(variables, state.notes)
    user, _, ssh_address = (variables.text(*_SSH_ADDRESSES) or host).rpartition("@")
    return ({"user": user} if user else {}) | login, ssh_address.lower()


def _import_labels_and_taints(variables: Variables) -> Entry:
    """Return `labels` and `taints` for a host's inventory entry, from Ansible's `node_labels` and `node_taints`."""
    given, taints = variables.take("node_labels"), variables.take("node_taints")
    if isinstance(given, list):
        given = dict(as_text(label).partition("=")[::2] for label in given)
    entry: Entry = {}
    if isinstance(given, dict):
        entry["labels"] = {key: as_text(value) for key, value in given.items()}
    if isinstance(taints, list):
        entry["taints"] = [as_text(taint) for taint in taints]
    return entry


def _add_jump_host(hosts: Iterable[Host], state: ImportState) -> None:
    """Use the host in the `bastion` group as the jump host for all hosts without one, as kubespray does."""
    bastions = members(BASTIONS, state.listing)
    if not bastions:
        return
    login, ssh_address = _import_ssh(bastions[0], state)
    user = f"{login['user']}@" if "user" in login else ""
    port = f":{login['port']}" if "port" in login else ""
    for host in hosts:
        if "jump" not in host.login and host.ssh_address != ssh_address:
            host.login["jump"] = [f"{user}{ssh_address}{port}"]
            note_jump_key(login.get("identity_file"), host.login, state.notes)


def is_address(text: str) -> bool:
    """Whether this is an IPv4 address."""
    try:
        IPv4Address(text)
    except AddressValueError:
        return False
    return True


def host_names(names: Mapping[str, str]) -> dict[str, str]:
    """Derive a unique valid name from each host's name. A name keeps its domain, unless it is too long with it."""
    wanted = {host: _valid_name(name) for host, name in names.items()}
    used: set[str] = set()
    assigned = {}
    for host in sorted(names, key=lambda host: names[host] != wanted[host]):  # unchanged names take precedence
        label, number = wanted[host], 2
        while label in used:
            label, number = f"{_label(wanted[host][: MAX_NODE_NAME - 5])}-{number}", number + 1
        used.add(label)
        assigned[host] = label
    return {host: assigned[host] for host in names}


def _valid_name(name: str) -> str:
    parts = name.strip(".").split(".")
    if parts[-1].isdigit():  # such as an address
        return _label(name)
    full = ".".join(map(_label, parts))
    return full if len(full) <= MAX_NODE_NAME else _label(parts[0])


def _label(name: str) -> str:
    return _INVALID.sub("-", name.lower()).strip("-")[:MAX_NODE_NAME].strip("-") or "host"
