"""The clusters that tests start from. Each is built once, by the real `up`, and then copied."""

import re
from functools import cache

import pyrage

from kbootstrap.components.etcd.backup import DIRECTORY
from tests.support.simulated.connection import SimulatedConnection
from tests.support.simulated.simulation import INVENTORY, Simulation

OLD, NEW = "1.36.8", "1.37.3"
HOSTS = ("cp1", "cp2", "cp3", "w1", "w2")
KEY_FILE = "backup.key"
POWER = "power: {turn_off: 'bmc off {host}', turn_on: 'bmc on {host}', status: 'bmc status {host}'}\n"
KEY = next(
    key for key in iter(pyrage.x25519.Identity.generate, None) if not re.search(r"(w|cp)\d", str(key.to_public()))
)
"""Its recipient is in the inventory, where tests search for the names of hosts."""


def address(host):
    return f"198.18.0.{(10 if host.startswith('cp') else 20) + int(host[-1])}"


def inventory(hosts=HOSTS, name="production"):
    """An inventory whose last section is `hosts`. Hosts are named cpN and wN."""
    roles = {host: "control-plane" if host.startswith("cp") else "worker" for host in hosts}
    return f"""\
apiVersion: kbootstrap/v1
cluster:
  name: {name}
  kubernetes: {OLD}
  endpoint: {{mode: vip, vip: 198.18.0.100}}
backup:
  recipients: [{KEY.to_public()}]
hosts:
""" + "".join(f"  {host}: {{address: {address(host)}, roles: [{role}]}}\n" for host, role in roles.items())


def bare(hosts=HOSTS):
    """Bare hosts, their inventory, and the key of its backups."""
    simulation = Simulation(files={INVENTORY: inventory(hosts), KEY_FILE: f"{KEY}\n"})
    for host in hosts:
        simulation.world.add_host(host, address(host))
    return simulation


def running(hosts=HOSTS):
    """A healthy cluster with a backup.

    The namespace `shop` has the Deployment `web`, the Secret `saved`, and the Secret `recent`, which the backup lacks.
    """
    return _running(hosts).copy()


@cache
def _running(hosts):
    simulation = bare(hosts)
    simulation.ok("up")
    for host in hosts:
        simulation[host].sh(f"rm -f {DIRECTORY}/*.json {DIRECTORY}/*.tar.age")  # the backup that `up` has taken
    add_application(simulation)
    return simulation


def add_application(simulation):
    template = {"metadata": {"labels": {"app": "web"}}, "spec": {}}
    simulation.api.patch("namespaces", "", "shop", {})
    simulation.api.patch("deployments", "shop", "web", {"spec": {"replicas": 2, "template": template}})
    add_secret(simulation, "saved")
    simulation.ok("backup run")
    add_secret(simulation, "recent")


def add_secret(simulation, name):
    simulation.api.patch("secrets", "shop", name, {"type": "Opaque", "data": {"password": "c2VjcmV0"}})


def secrets(simulation):
    """The names of the application's Secrets. Raises OSError if one cannot be decrypted."""
    return {item["metadata"]["name"] for item in simulation.api.list("secrets", "shop")}


def copy_backups(sim, directory, hosts=()):
    """Copy the backups of these hosts, or of all, to a directory of this machine."""
    for host in map(sim.__getitem__, hosts or sim.world.hosts):
        for path, entry in host.disk.items():
            if path.startswith("/var/lib/kbootstrap/backups/") and entry.kind != "d":
                content = SimulatedConnection(host.name, host).run(f"cat {path}").stdout
                (directory / path.rpartition("/")[2]).write_bytes(content)
