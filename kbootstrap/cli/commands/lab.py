"""`lab`: test hosts on this machine."""

import json
from collections.abc import Sequence
from ipaddress import IPv4Network
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options, output_kinds
from kbootstrap.cli.arguments.new_inventory import keep_copy
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.formats import to_value
from kbootstrap.table import Column, Table
lazy from kbootstrap.lab import inventory as inventories
lazy from kbootstrap.lab import spec as specs
lazy from kbootstrap.lab.lab import HostStatus, Lab

Name = Annotated[str, typer.Option("--name", help="Lab name; several labs can run side by side.")]
Host = Annotated[str, typer.Argument(help="Host name.")]
DEFAULT_NAME = "lab"


def register(app: typer.Typer) -> None:
    lab = typer.Typer(name="lab", no_args_is_help=True)
    for command in (up, down, status, power_off, power_on, power_status, reinstall):
        add_command(lab, command)
    app.add_typer(lab)


def up(
    file: Annotated[Path | None, typer.Option("--file", "-f", help="Lab spec file; overrides the host counts.")] = None,
    name: Name = DEFAULT_NAME,
    subnet: Annotated[
        IPv4Network | None,
        typer.Option(parser=IPv4Network, metavar="NETWORK", help="CIDR within 198.18.0.0/15. Default: its first /24."),
    ] = None,
    control_planes: Annotated[int, typer.Option(min=0, help="Number of control-plane hosts.")] = 3,
    workers: Annotated[int, typer.Option(min=0, help="Number of workers.")] = 2,
    etcd: Annotated[int, typer.Option(min=0, help="Number of dedicated etcd hosts.")] = 0,
    load_balancers: Annotated[int, typer.Option(min=0, help="Number of load balancers for the virtual IP.")] = 0,
    bare: Annotated[int, typer.Option(min=0, help="Number of hosts without a role, not in the inventory.")] = 0,
    vm: Annotated[
        list[str] | None,
        typer.Option(
            metavar="HOST|ROLE", help="Run these hosts as virtual machines with their own kernel (repeatable)."
        ),
    ] = None,
    like: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[HOST|ROLE=]KIND",
            help="Initial state to simulate: clean, cloud, installer, used, ubuntu or rhel (repeatable).",
        ),
    ] = None,
    release: Annotated[
        list[str] | None,
        typer.Option(
            metavar="[HOST|ROLE=]NAME",
            help="Debian release codename, e.g. trixie (repeatable). Default: this machine's; for ubuntu, trixie.",
        ),
    ] = None,
    dual_stack: Annotated[bool, typer.Option("--dual-stack", help="Give the hosts IPv6 addresses too.")] = False,
    inventory: Annotated[Path | None, typer.Option(help="Write an inventory of the hosts to this file.")] = None,
) -> None:
    """Create the lab's hosts, or boot those that are off.

    Waits until all hosts accept SSH logins.
    """
    console = Output()
    spec = (
        specs.read(file)
        if file
        else specs.standard(
            name=name,
            subnet=subnet or specs.DEFAULT_SUBNET,
            options=specs.Options(dual_stack=dual_stack),
            control_planes=control_planes,
            workers=workers,
            etcd=etcd,
            load_balancers=load_balancers,
            bare=bare,
            vm=vm or (),
            like=like or (),
            release=release or (),
        )
    )
    if inventory:
        inventories.inventory(spec)  # fail early if no inventory can be generated
        output_kinds.require_replaceable(inventory, output_kinds.LAB_INVENTORY)
    with show_progress(console, "lab up") as emit:
        lab = Lab.up(spec, emit)
    if inventory:
        _write_inventory(inventory, inventories.inventory(spec, emulated=lab.emulates()), console)
    first = next(iter(spec.hosts))
    console.print(f"{pluralize(len(spec.hosts), 'host')} reached: ssh -F {lab.ssh_config} {first}", markup=False)


def _write_inventory(path: Path, text: str, console: Output) -> None:
    """Write the lab's inventory, and keep an earlier one that differs. Raises InvalidInput."""
    if path.is_file() and path.read_bytes() not in (b"", text.encode()):
        console.print(f"The earlier {path} is now {keep_copy(path)}", markup=False)
    options.write(path, text)


def down(name: Name = DEFAULT_NAME, yes: options.IgnoredYes = False) -> None:
    """Delete the lab and everything in it.

    Also cleans up after a run that was killed.
    """
    with show_progress(Output(), "lab down") as emit:
        _lab(name).down(emit)


def status(name: Name = DEFAULT_NAME, wide: options.Wide = False, json_: options.Json = False) -> None:
    """Show each host's power and SSH status."""
    hosts = _lab(name).status()
    if json_:
        typer.echo(json.dumps(to_value(hosts)))
    else:
        show(hosts, Output(), wide=wide)


def power_off(host: Host, name: Name = DEFAULT_NAME) -> None:
    """Cut a host's power without a shutdown."""
    _lab(name).power_off(host)


def power_on(host: Host, name: Name = DEFAULT_NAME) -> None:
    """Boot a host and wait for SSH."""
    lab = _lab(name)
    lab.power_on(host)
    lab.wait_ssh([host])


def power_status(host: Host, name: Name = DEFAULT_NAME) -> None:
    """Print whether a host is on or off."""
    typer.echo("on" if _lab(name).is_on(host) else "off")


def reinstall(host: Host, name: Name = DEFAULT_NAME) -> None:
    """Replace a host with a freshly installed machine.

    All data on the host is lost. Waits until the new machine accepts SSH logins.
    """
    lab = _lab(name)
    lab.reinstall(host)
    lab.wait_ssh([host])


def _lab(name: str) -> Lab:
    return Lab(name)


def show(hosts: Sequence[HostStatus], console: Output, *, wide: bool = False) -> None:
    """Print a table of the lab's hosts with their power and SSH status."""
    table = Table("host", "address", Column("roles", drop=1), Column("kind", drop=2), "power", "ssh", wide=wide)
    for host in hosts:
        table.row(
            host.name,
            host.address,
            ", ".join(host.roles),
            "virtual machine" if host.vm else "container",
            ("on", "green") if host.on else ("off", "red"),
            ("reachable", "green") if host.ssh else ("unreachable", "red"),
        )
    console.print(table)
