"""Conversion of an Ansible inventory: roles from groups, SSH settings from variables, and notes about the rest."""

from collections.abc import Collection

from kbootstrap.errors import Problem
from kbootstrap.model.ansible.hosts import Host, take_hosts
from kbootstrap.model.ansible.login import Entry
from kbootstrap.model.ansible.reading import Reading
from kbootstrap.model.ansible.roles import ASIDE, BASTIONS, EXAMPLES, members, roles_of
from kbootstrap.model.ansible.settings import Versions, take_endpoint, take_settings, take_version
from kbootstrap.model.versions import API_VERSION


def convert(reading: Reading, *, name: str, versions: Versions) -> Entry:
    """Convert an Ansible inventory to a kbootstrap inventory; empty if no host has a role."""
    roles = roles_of(reading.listing)
    _leave_out(reading, roles)
    if not roles:
        return {}
    _find_workers(reading, roles)
    hosts = take_hosts(reading, roles)
    variables = reading.variables(*sorted(roles, key=lambda host: "control-plane" not in roles[host]))
    endpoint = take_endpoint(variables, {text for host in hosts if not host.is_load_balancer for text in _names(host)})
    hosts = _with_load_balancers(hosts, endpoint, reading)
    cluster: Entry = {"name": name, "kubernetes": take_version(variables, versions, reading.notes)}
    login = _shared([host.login for host in hosts])
    value: Entry = {
        "apiVersion": API_VERSION,
        "cluster": cluster | ({"endpoint": endpoint} if endpoint else {}),
        **({"ssh": login} if login else {}),
        **take_settings(variables, reading.notes),
        "hosts": {host.name: host.entry(login) for host in hosts},
    }
    reading.note_what_is_left(*roles)
    return value


def _leave_out(reading: Reading, roles: Collection[str]) -> None:
    """Report hosts without a role as a problem, unless they are known to be outside the cluster."""
    aside, bastions = members(ASIDE, reading.listing), members(BASTIONS, reading.listing)
    lost = []
    for host in reading.listing.hosts():
        if host in roles or host in bastions:
            continue
        here = host == "localhost" or reading.variables(host).text("ansible_connection") == "local"
        if here or host in aside:
            reading.notes.others[f"{host} is not part of the cluster: left out"] += 1
        else:
            lost.append(host)
    if lost:
        hint = f"known groups: {EXAMPLES}; to skip these hosts: --limit '{':'.join(f'!{host}' for host in lost)}'"
        reading.problems.append(Problem(f"hosts in no group that implies a role: {', '.join(lost)}", hint=hint))
    elif not roles:
        reading.problems.append(Problem("it contains no cluster hosts"))


def _find_workers(reading: Reading, roles: dict[str, list[str]]) -> None:
    """Give k3s and rke2 servers the worker role if there is no other worker: they run applications too."""
    names = {*reading.listing.groups, *(name for host in roles for name in reading.listing.variables.get(host, {}))}
    if not any("worker" in own for own in roles.values()) and any(name.startswith(("k3s", "rke2")) for name in names):
        for own in roles.values():
            if "control-plane" in own:
                own.append("worker")


def _names(host: Host) -> set[str | None]:
    return {host.name, host.address, host.reached}


def _with_load_balancers(hosts: list[Host], endpoint: Entry, reading: Reading) -> list[Host]:
    """Assign the VIP to the load balancers. Without a VIP, drop them: kbootstrap could not set them up."""
    found = [host.name for host in hosts if host.is_load_balancer]
    if found and "vip" in endpoint:
        endpoint["mode"] = "external"
        return hosts
    reading.notes.urgent.update(f"{name} is a load balancer without a virtual IP: left out" for name in found)
    return [host for host in hosts if not host.is_load_balancer]


def _shared(logins: list[Entry]) -> Entry:
    """Return the SSH settings that all hosts share."""
    return {key: value for key, value in logins[0].items() if all(login.get(key) == value for login in logins)}
