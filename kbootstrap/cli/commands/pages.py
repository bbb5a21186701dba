"""The `open` command: forward a local port to an add-on's web page."""

import json
from contextlib import suppress
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.output import Output
from kbootstrap.table import Column, Table
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.pages.catalogue import find_page, known_pages
lazy from kbootstrap.operations.pages.forwarding import OpenPage, open_page
lazy from kbootstrap.operations.pages.login import TOKEN_MINUTES


def register(app: typer.Typer) -> None:
    add_command(app, open_, "open", exits=(4, 5, 7))


def open_(
    page: Annotated[str | None, typer.Argument(help="Page to open; omit it to list the pages.")] = None,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    port: Annotated[
        int | None,
        typer.Option(min=0, max=65535, help="Local port; 0 picks a free one. [default: the Service's, if it is free]"),
    ] = None,
    admin: Annotated[
        bool, typer.Option("--admin", help="Log in to the console as cluster-admin instead of read-only.")
    ] = False,
    as_json: options.Json = False,
) -> None:
    """Open an add-on's web page over SSH.

    Forwards a port on 127.0.0.1 through a node, prints the address, and runs until Ctrl-C. It serves only your own
    user. Only the console needs the Kubernetes API.
    """
    cluster = options.load(inventory)
    if page is None:
        _list_pages(cluster, as_json=as_json)
        return
    target = find_page(cluster, page)
    with (
        open_page(cluster, target, port=port, admin=admin, emit=options.print_note) as opened,
        suppress(KeyboardInterrupt),
    ):
        if as_json:
            typer.echo(json.dumps({"url": opened.url, "node": opened.service.node.name, "token": opened.token}))
        else:
            _show(opened, admin=admin)
        opened.watch(options.print_note)


def _show(opened: OpenPage, *, admin: bool) -> None:
    typer.echo(opened.url)
    aside = Output(stderr=True, aside=True)
    if opened.token:
        aside.print(f"Log in with this token ({'cluster-admin' if admin else 'read-only'}, {TOKEN_MINUTES} minutes):")
        typer.echo(opened.token)
    aside.print(f"Forwarding through {opened.service.node.name}. Press Ctrl-C to stop.")


def _list_pages(cluster: Cluster, *, as_json: bool) -> None:
    pages = known_pages()
    if as_json:
        rows = [
            {
                "name": name,
                "addon": entry.addon.name,
                "enabled": entry.is_enabled(cluster),
                "description": entry.page.description,
            }
            for name, entry in pages.items()
        ]
        typer.echo(json.dumps({"pages": rows}))
        return
    table = Table("page", "add-on", "enabled", Column("description", prose=True))
    for name, entry in pages.items():
        table.row(name, entry.addon.name, "yes" if entry.is_enabled(cluster) else "no", entry.page.description)
    Output().print(table)
