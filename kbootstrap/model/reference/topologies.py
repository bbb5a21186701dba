"""Starter inventories: a commented file for each cluster topology."""

import json
from collections.abc import Sequence
from dataclasses import dataclass
from textwrap import indent

from kbootstrap.model.versions import API_VERSION

EXAMPLE_VERSION = "1.36.8"
"""The Kubernetes version of the examples in the repository."""

_SUBNET = "198.18.0"
_ENDPOINTS = {
    "vip": """\
  endpoint:
    vip: {vip}        # an unused address in the hosts' subnet, held by keepalived on a control-plane host
""",
    "external": """\
  endpoint:
    address: {load_balancer}    # a load balancer in front of port 6443 of all control-plane hosts
""",
    "tier": """\
  endpoint:
    mode: external
    vip: {vip}        # an unused address in the subnet of the load-balancer hosts, one of which holds it
""",
    "local": """\
  # endpoint: {{vip: 198.18.0.100}}   # none: every host reaches the API through a local proxy
""",
}
_APPLICATIONS = """\

# Applications that the load balancers expose (`kbootstrap manual publishing load-balancer-hosts`), for example:
# applications:
#   shop: {server_names: [shop.example.com], certificate: shop.crt, key: shop.key, node_port: 30080}
"""


@dataclass(frozen=True, slots=True)
class Topology:
    """The shape of a cluster: how many hosts of each kind, and how clients reach its API."""

    description: str
    survives: str
    control_planes: int
    workers: int = 0
    etcd: int = 0
    load_balancers: int = 0
    endpoint: str = "vip"
    shared: bool = False
    """Whether the control-plane hosts run applications too."""


TOPOLOGIES = {
    "single": Topology(
        "One machine with all roles, for trying things out.", "no host failure", 1, endpoint="local", shared=True
    ),
    "ha": Topology(
        "Three machines that each run the control plane, etcd and workloads, behind a virtual IP.",
        "the loss of any one host",
        3,
        shared=True,
    ),
    "ha-workers": Topology(
        "Three control-plane hosts with etcd on each, behind a virtual IP, and two workers.",
        "the loss of any one host",
        3,
        workers=2,
    ),
    "local": Topology(
        "Three control-plane hosts and two workers; a proxy on every host instead of a virtual IP.",
        "the loss of any one host; external clients need a reliable address of their own",
        3,
        workers=2,
        endpoint="local",
    ),
    "load-balancer": Topology(
        "Three control-plane hosts and two workers behind an existing load balancer.",
        "the loss of any one host, as long as the load balancer is up",
        3,
        workers=2,
        endpoint="external",
    ),
    "load-balancers": Topology(
        "Two hosts that hold a virtual IP in front of three control-plane hosts and two workers.",
        "the loss of any one host",
        3,
        workers=2,
        load_balancers=2,
        endpoint="external",
    ),
    "external-etcd": Topology(
        "etcd on three dedicated hosts, two control-plane hosts behind a virtual IP, two workers.",
        "the loss of one etcd host and of one control-plane host",
        2,
        workers=2,
        etcd=3,
    ),
    "five-etcd": Topology(
        "Five control-plane hosts with etcd on each, behind a virtual IP, and two workers.",
        "the loss of any two hosts",
        5,
        workers=2,
    ),
}


@dataclass(frozen=True, slots=True)
class InitOptions:
    """The values given for a new inventory; the rest is filled with examples.

    A list of addresses, such as `workers`, replaces the topology's example hosts of that role, whatever their number.
    """

    name: str = "demo"
    kubernetes: str = EXAMPLE_VERSION
    vip: str = f"{_SUBNET}.100"
    load_balancer: str = f"{_SUBNET}.200"
    user: str = "root"
    identity_file: str | None = None
    control_planes: Sequence[str] = ()
    workers: Sequence[str] = ()
    etcd: Sequence[str] = ()
    load_balancers: Sequence[str] = ()
    backup_recipients: Sequence[str] = ()


def inventory_text(topology: Topology, choices: InitOptions) -> str:
    """Render a starter inventory with comments. The choices are validated later, when the inventory is loaded."""
    identity = choices.identity_file
    endpoint = _ENDPOINTS["tier" if topology.load_balancers else topology.endpoint]
    return f"""\
# {topology.description}
# It survives {topology.survives}.
# Check it with: kbootstrap validate -i FILE. All settings: `kbootstrap manual inventory-keys`

apiVersion: {API_VERSION}

cluster:
  name: {choices.name}
  kubernetes: {choices.kubernetes}
{endpoint.format(vip=choices.vip, load_balancer=choices.load_balancer)}
# SSH settings. A group or a host can override them.
ssh:
  user: {choices.user}{" " * (24 - len(choices.user))}# a user other than root needs sudo
{"  " if identity else "  # "}identity_file: {identity or "~/.ssh/id_ed25519"}
  # port: 22
  # jump: [admin@bastion.example.com]
  # sudo: password            # default: nopasswd; the password comes from
  # sudo_password: prompt     # a prompt, {{env: NAME}} or {{file: PATH}}
  # host_keys: accept-new     # default: strict

hosts:
{_hosts(topology, choices)}
{_backup(choices.backup_recipients)}
# groups:
#   gpu: {{hosts: [w1], labels: {{example.com/gpu: "true"}}, taints: ["example.com/gpu=true:NoSchedule"]}}

# Settings that differ from the defaults, section by section, for example:
# addons: {{local-path: {{}}}}    # volumes on the nodes' disks
# network: {{pods: 10.244.0.0/16, services: 10.96.0.0/16}}
# containerd: {{registries: {{docker.io: {{mirrors: ["https://mirror.example.com"]}}}}}}
{_APPLICATIONS if topology.load_balancers else ""}"""


def _backup(recipients: Sequence[str]) -> str:
    """The section with scheduled backups; without a recipient, as a comment."""
    section = f"""\
backup:
  recipients: {json.dumps([*recipients]) if recipients else "[age1...]"}
  schedule: "0 */6 * * *"
"""
    heading = (
        "# Encrypted backups, kept on the etcd hosts. For copies elsewhere, add targets: `kbootstrap manual backups`\n"
    )
    example = f"# The recipient is the public key from age-keygen.\n{indent(section, '# ')}"
    return heading + (section if recipients else example)


def _hosts(topology: Topology, choices: InitOptions) -> str:
    control_plane = "control-plane, worker" if topology.shared else "control-plane"
    kinds = (
        ("cp", control_plane, choices.control_planes or _examples(11, topology.control_planes)),
        ("w", "worker", choices.workers or _examples(21, topology.workers)),
        ("etcd", "etcd", choices.etcd or _examples(81, topology.etcd)),
        ("lb", "load-balancer", choices.load_balancers or _examples(91, topology.load_balancers)),
    )
    return "".join(
        f"  {prefix}{number}: {{address: {address}, roles: [{roles}]}}\n"
        for prefix, roles, addresses in kinds
        for number, address in enumerate(addresses, 1)
    )


def _examples(first_octet: int, count: int) -> list[str]:
    return [f"{_SUBNET}.{first_octet + number}" for number in range(count)]
