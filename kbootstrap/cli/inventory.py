"""`init`, `validate`, `schema` and `inventory import`: everything about an inventory that needs no host."""

import json
import os
from pathlib import Path
from textwrap import shorten
from typing import TYPE_CHECKING, Annotated

import typer
from rich.markup import escape

from kbootstrap.artifacts.catalogue import load_catalogue
from kbootstrap.cli import options
from kbootstrap.cli.commands import add
from kbootstrap.cli.output import Output
from kbootstrap.cli.words import counted
from kbootstrap.errors import InvalidInput
from kbootstrap.events import Event, Note
from kbootstrap.model.topologies import TOPOLOGIES, Choices, Topology, inventory_text

if TYPE_CHECKING:
    from kbootstrap.model.cluster import Cluster

FILE_MODE = 0o644
LONGEST_NOTE = 600
"""Characters of a note on the terminal."""
_EXAMPLE = Choices()

Force = Annotated[bool, typer.Option("--force", "-f", help="Replace the file if it exists.")]
Kubernetes = Annotated[str | None, typer.Option("--kubernetes", "-k", help="Version; without it the newest.")]
Addresses = Annotated[
    list[str] | None, typer.Option(metavar="ADDRESS", help="The address of such a host; again for each.")
]


def register(app: typer.Typer) -> None:
    """Adds the commands."""
    add(app, init)
    add(app, validate)
    add(app, schema)
    inventory_app = typer.Typer(name="inventory", help="Inventories of other tools.", no_args_is_help=True)
    inventory_app.callback()(_inventory)
    add(inventory_app, import_, "import")
    app.add_typer(inventory_app)


def init(
    inventory: options.NewInventory = options.DEFAULT_INVENTORY,
    topology: Annotated[str, typer.Option("--topology", "-t", help=", ".join(TOPOLOGIES))] = "ha-workers",
    name: Annotated[str, typer.Option(help="The cluster's name.")] = _EXAMPLE.name,
    kubernetes: Kubernetes = None,
    vip: Annotated[str, typer.Option(help="The virtual IP.")] = _EXAMPLE.vip,
    load_balancer: Annotated[
        str, typer.Option(help="Name or address of one that exists already.")
    ] = _EXAMPLE.load_balancer,
    user: Annotated[str, typer.Option(help="Who logs in to the hosts.")] = _EXAMPLE.user,
    identity_file: Annotated[str | None, typer.Option(help="The private key to log in with.")] = None,
    control_plane: Addresses = None,
    worker: Addresses = None,
    etcd: Addresses = None,
    director: Addresses = None,
    force: Force = False,
) -> None:
    """Writes a commented inventory to start from."""
    text = inventory_text(
        _topology(topology),
        Choices(
            name=name,
            kubernetes=kubernetes or str(load_catalogue().newest()),
            vip=vip,
            load_balancer=load_balancer,
            user=user,
            identity_file=identity_file,
            control_planes=control_plane or (),
            workers=worker or (),
            etcd=etcd or (),
            load_balancers=director or (),
        ),
    )
    cluster = _read_text(text, inventory)
    _write(inventory, text, force=force)
    to_output = inventory == options.STANDARD
    if not to_output:
        Output().print(f"{escape(str(inventory))}: {_summary(cluster)}")
    Output(stderr=to_output, aside=True).print("next: put your hosts' addresses into it, then kbootstrap validate")


def validate(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    local: Annotated[
        bool,
        typer.Option(help="Also check the keys, passwords and variables that it names on this machine."),
    ] = True,
    json_: options.Json = False,
) -> None:
    """Checks an inventory without touching a host."""
    warnings: list[str] = []
    console = Output(stderr=True, aside=True)

    def take(event: Event) -> None:
        if isinstance(event, Note):
            warnings.append(event.text)
            if not json_:
                console.print(f"[yellow]warning:[/] {escape(event.text)}")

    cluster = options.interpreted(inventory, local=local, emit=take)
    if json_:
        typer.echo(json.dumps({"valid": True, "warnings": warnings, **_as_value(cluster)}))
    else:
        Output().print(f"{escape(options.name_of(inventory))} is valid: {_summary(cluster)}")


def schema(
    markdown: Annotated[bool, typer.Option("--markdown", help="Tables for people instead.")] = False,
) -> None:
    """Prints the JSON Schema of inventories, for editors."""
    from kbootstrap.model.reference import reference  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.model.schema import inventory_schema  # noqa: PLC0415

    typer.echo(reference() if markdown else json.dumps(inventory_schema(), indent=2), nl=not markdown)


def _inventory() -> None:
    """Inventories of other tools."""


def import_(
    file: Annotated[
        Path,
        typer.Argument(help="An Ansible inventory, or what `ansible-inventory --list` prints; - is standard input."),
    ],
    inventory: options.NewInventory = options.DEFAULT_INVENTORY,
    name: Annotated[str, typer.Option(help="The cluster's name.")] = _EXAMPLE.name,
    kubernetes: Annotated[
        str | None, typer.Option("--kubernetes", "-k", help="Version; without it the inventory's or the newest.")
    ] = None,
    limit: Annotated[str | None, typer.Option(help="Only these hosts, as for Ansible: '!databases'.")] = None,
    vault_password_file: Annotated[
        Path | None, typer.Option(envvar="ANSIBLE_VAULT_PASSWORD_FILE", help="Opens what ansible-vault has encrypted.")
    ] = None,
    vault_id: Annotated[
        list[str] | None, typer.Option(metavar="LABEL@FILE", help="The same for one of several vaults; again for each.")
    ] = None,
    force: Force = False,
    json_: options.Json = False,
) -> None:
    """Writes an inventory with the hosts of an Ansible inventory.

    It knows the groups of kubespray, kubeasz, k3s-ansible, rke2-ansible and kubeadm playbooks."""
    from kbootstrap.model.ansible.read import import_ansible  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.model.ansible.settings import Versions  # noqa: PLC0415
    from kbootstrap.model.ansible.source import MAX_BYTES, Source  # noqa: PLC0415

    to_output = inventory == options.STANDARD
    if to_output and json_:
        raise InvalidInput("standard output can have the inventory or JSON, not both")
    vaults = [f"--vault-id={vault}" for vault in vault_id or ()]
    if vault_password_file is not None:
        vaults.append(f"--vault-password-file={vault_password_file}")
    piped = options.standard_input(MAX_BYTES) if file == options.STANDARD else None
    source = Source(file, piped, tuple(vaults), limit)
    if not to_output and source.reads(inventory):
        raise InvalidInput(f"{inventory} is the Ansible inventory itself", hint="another name for the new one, with -i")
    catalogue = load_catalogue()
    versions = Versions(kubernetes, str(catalogue.newest()), tuple(catalogue.releases))
    imported = import_ansible(source, name=name, versions=versions)
    _write(inventory, imported.text, force=force)
    if json_:
        typer.echo(json.dumps({"inventory": str(inventory), "notes": imported.notes}))
        return
    console = Output(stderr=to_output)
    for note in imported.notes:
        shown = shorten(note, LONGEST_NOTE, placeholder=" … (--json shows all)")
        console.print(f"[yellow]note:[/] {escape(shown)}")
    if not to_output:
        console.print(f"{escape(str(inventory))} is written; next: kbootstrap validate -i {escape(str(inventory))}")


def _topology(name: str) -> Topology:
    from kbootstrap.model.mistakes import did_you_mean  # noqa: PLC0415 - heavy; not for --help

    if name in TOPOLOGIES:
        return TOPOLOGIES[name]
    better = did_you_mean(name, TOPOLOGIES)
    hint = f"did you mean {better!r}?" if better else f"there are: {', '.join(TOPOLOGIES)}"
    raise InvalidInput(f"there is no topology {name!r}", hint=hint)


def _read_text(text: str, path: Path) -> "Cluster":
    """The cluster of an inventory that is not yet written; raises InvalidInput."""
    from kbootstrap.events import ignore  # noqa: PLC0415
    from kbootstrap.model.document import parse_document  # noqa: PLC0415
    from kbootstrap.model.load import interpret  # noqa: PLC0415 - heavy; not for --help

    known = tuple(load_catalogue().releases)
    return interpret(parse_document(text, path), environ=os.environ, known=known, local=False, emit=ignore)


def _write(path: Path, text: str, *, force: bool) -> None:
    """Writes a new file, or with `force` in place of what is there; raises InvalidInput."""
    if path == options.STANDARD:
        typer.echo(text, nl=False)
        return
    target = path.with_name(f".{path.name}.new") if force else path
    flags = os.O_WRONLY | os.O_CREAT | (os.O_TRUNC if force else os.O_EXCL)
    try:
        with os.fdopen(os.open(target, flags, FILE_MODE), "w", encoding="utf-8") as file:
            file.write(text)
        target.replace(path)
    except FileExistsError:
        raise InvalidInput(f"{path} exists already", hint="another name with -i, or --force to replace it") from None
    except OSError as error:
        raise InvalidInput(f"{path} cannot be written: {error.strerror}") from None


def _summary(cluster: "Cluster") -> str:
    endpoint = cluster.settings.endpoint
    workers = sum(host.is_worker for host in cluster.hosts)
    return (
        f"cluster {cluster.name}, Kubernetes {cluster.kubernetes}, {counted(len(cluster.hosts), 'host')} "
        f"(control plane {len(cluster.control_planes)}, etcd {len(cluster.etcd_members)}, workers {workers}), "
        f"endpoint {endpoint.mode} {cluster.endpoint_host}:{endpoint.port}"
    )


def _as_value(cluster: "Cluster") -> dict[str, object]:
    return {
        "cluster": cluster.name,
        "kubernetes": str(cluster.kubernetes),
        "endpoint": {"mode": cluster.settings.endpoint.mode, "host": cluster.endpoint_host},
        "hosts": [
            {"name": host.name, "address": str(host.address), "roles": sorted(host.roles)} for host in cluster.hosts
        ],
    }
