"""`inventory discover`: write the inventory of a cluster that kubeadm or kubespray built."""

import shlex
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.new_inventory import Force, write_inventory
from kbootstrap.cli.arguments.option_groups import expand_options
from kbootstrap.cli.commands.inventory_recover import SshOptions, read_existing
from kbootstrap.cli.terminal.formatting import pluralize
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput


@expand_options
def discover(
    host: Annotated[str, typer.Argument(metavar="[USER@]HOST[:PORT]", help="A control-plane host.")],
    ssh: SshOptions,
    inventory: options.NewInventory = options.DEFAULT_INVENTORY,
    name: Annotated[str | None, typer.Option(help="Cluster name. Default: the one that kubeadm has.")] = None,
    force: Force = False,
) -> None:
    """Write the inventory of a kubeadm or kubespray cluster.

    Logs in to one control-plane host, and only reads.
    """
    from kbootstrap.layouts.catalogue import layout_of
    from kbootstrap.model.load import load_document
    from kbootstrap.model.yaml.document import parse_document
    from kbootstrap.operations.adoption import discover as workflow

    to_stdout = inventory == options.STDIO
    if not to_stdout:
        read_existing(inventory)
    text = workflow.discover(host, ssh.resolve(), name, options.print_note)
    write_inventory(inventory, text, force=force)
    try:
        document = parse_document(text, inventory)
        cluster = load_document(document, environ={}, known=None, local=False, emit=options.print_note)
    except InvalidInput as error:
        error.hint = "it was written as the cluster describes itself: correct these lines, then run `kbootstrap status`"
        raise
    option = "" if inventory in (options.DEFAULT_INVENTORY, options.STDIO) else f" -i {shlex.quote(str(inventory))}"
    hosts, members = pluralize(len(cluster.hosts), "host"), pluralize(len(cluster.etcd_members), "etcd member")
    found = f"{cluster.name}: Kubernetes {cluster.kubernetes} by {layout_of(cluster).tool}, {hosts}, {members}"
    Output(stderr=to_stdout).print(f"{found}\nnext: kbootstrap status{option}", markup=False)
