"""The hosts of an Ansible inventory, with their addresses, SSH settings, labels and taints."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from kbootstrap.errors import Problem
from kbootstrap.model.ansible.login import Entry, note_jump_key, take_login
from kbootstrap.model.ansible.names import is_address, labels
from kbootstrap.model.ansible.reading import Reading
from kbootstrap.model.ansible.roles import BASTIONS, LOAD_BALANCER, members
from kbootstrap.model.ansible.variables import Variables, as_text

_NAMES = ("k8s_nodename", "node_name")
_INNER_ADDRESSES = ("ip", "access_ip", "private_ip", "internal_ip", "node_ip")
_OUTER_ADDRESSES = ("ansible_host", "ansible_ssh_host")
"""The variables with the address that other hosts use (inner) and the one that Ansible uses (outer)."""


@dataclass(slots=True)
class Host:
    """An imported host; `reached` is its SSH address."""

    name: str
    roles: Sequence[str]
    address: str | None
    reached: str
    login: Entry
    kubernetes: Entry

    @property
    def is_load_balancer(self) -> bool:
        """Whether it has the load-balancer role."""
        return LOAD_BALANCER in self.roles

    def entry(self, shared_login: Entry) -> Entry:
        """Return the host's inventory entry."""
        login = {key: given for key, given in self.login.items() if key not in shared_login}
        entry = {
            "address": self.address,
            "ssh_address": self.reached if self.reached != self.address else None,
            **self.kubernetes,
            "roles": self.roles,
            "ssh": login,
        }
        return {key: given for key, given in entry.items() if given}


def take_hosts(reading: Reading, roles: dict[str, list[str]]) -> list[Host]:
    """Import the hosts that have a role."""
    names = labels({host: reading.variables(host).text(*_NAMES) or host for host in roles})
    for host, name in names.items():
        if host != name:
            reading.notes.others[f"{host} is renamed to {name}: names must be DNS labels"] += 1
    hosts = [_take_host(host, names[host], roles[host], reading) for host in roles]
    _go_through_bastion(hosts, reading)
    return hosts


def _take_host(ansible_name: str, name: str, roles: Sequence[str], reading: Reading) -> Host:
    variables = reading.variables(ansible_name)
    login, reached = _take_ssh(ansible_name, reading)
    inner = [given for key in _INNER_ADDRESSES if is_address(given := variables.text(key))]
    address = next(filter(is_address, (*inner, reached)), None)
    if address is None:
        hint = f"set the address that the other hosts use in the Ansible inventory: {ansible_name} ip=ADDRESS"
        reading.problems.append(Problem(f"{ansible_name} has no IPv4 address", hint=hint))
    for other in {*inner} - {address}:
        reading.notes.urgent[f"{name}: the other hosts reach it at {address}, not at {other}"] += 1
    return Host(name, roles, address, reached, login, _take_node(variables))


def _take_ssh(host: str, reading: Reading) -> tuple[Entry, str]:
    """Return a host's SSH settings and SSH address. The address may have a `user@` prefix."""
    variables = reading.variables(host)
    login = take_login(variables, reading.notes)
    user, _, reached = (variables.text(*_OUTER_ADDRESSES) or host).rpartition("@")
    return ({"user": user} if user else {}) | login, reached.lower()


def _take_node(variables: Variables) -> Entry:
    """Import a host's labels and taints, which are lists or mappings."""
    given, taints = variables.take("node_labels"), variables.take("node_taints")
    if isinstance(given, list):
        given = dict(as_text(label).partition("=")[::2] for label in given)
    entry: Entry = {}
    if isinstance(given, dict):
        entry["labels"] = {key: as_text(value) for key, value in given.items()}
    if isinstance(taints, list):
        entry["taints"] = [as_text(taint) for taint in taints]
    return entry


def _go_through_bastion(hosts: Iterable[Host], reading: Reading) -> None:
    """Use the host in the `bastion` group as the jump host for all hosts without one, as kubespray does."""
    bastions = members(BASTIONS, reading.listing)
    if not bastions:
        return
    login, reached = _take_ssh(bastions[0], reading)
    user = f"{login['user']}@" if "user" in login else ""
    port = f":{login['port']}" if "port" in login else ""
    for host in hosts:
        if "jump" not in host.login and host.reached != reached:
            host.login["jump"] = [f"{user}{reached}{port}"]
            note_jump_key(login.get("identity_file"), host.login, reading.notes)
