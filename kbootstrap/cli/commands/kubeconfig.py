"""The `kubeconfig` command: issue a client certificate and write it to a kubeconfig."""

import os
import re
import shlex
from datetime import timedelta
from pathlib import Path
from typing import Annotated

import typer

from kbootstrap.cli.arguments import options
from kbootstrap.cli.arguments.registration import add_command
from kbootstrap.cli.terminal.console import show_progress
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import InvalidInput

ADMIN_TTL, TENANT_TTL = "365d", "30d"

_DURATION = re.compile(r"(\d+)([smhd])")
_UNITS = {"s": "seconds", "m": "minutes", "h": "hours", "d": "days"}


def register(app: typer.Typer) -> None:
    add_command(app, kubeconfig, exits=(4, 5))


def _lifetime(text: str) -> timedelta:
    match = _DURATION.fullmatch(text)
    if match is None or not int(match[1]):
        raise typer.BadParameter(f"{text!r} is not a duration: use a number followed by s, m, h or d, such as 8h")
    return timedelta(**{_UNITS[match[2]]: int(match[1])})


def kubeconfig(
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    output: Annotated[
        Path | None,
        typer.Option(
            "--output", "-o", help="File to create or add to; '-' for standard output. [default: NAME.kubeconfig]"
        ),
    ] = None,
    user: Annotated[
        str | None, typer.Option(help="User name in the client certificate. [default: kubernetes-admin]")
    ] = None,
    group: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME", help="Group of the user (repeatable). [default: system:masters without --user, else none]"
        ),
    ] = None,
    tenant: Annotated[
        str | None,
        typer.Option(
            metavar="TENANT",
            help="Issue it for a member of this tenant. Defaults become: the tenant's name as --user, its first group"
            " with edit permissions, 30d, and NAME-TENANT.kubeconfig.",
        ),
    ] = None,
    ttl: Annotated[
        str | None, typer.Option(help="Certificate lifetime: a number followed by s, m, h or d. [default: 365d]")
    ] = None,
    merge: Annotated[
        bool, typer.Option("--merge", help="Merge into the existing file and set the current context.")
    ] = False,
    name: Annotated[str | None, typer.Option(help="Cluster name in the file. [default: as in the inventory]")] = None,
    force: Annotated[bool, typer.Option("--force", help="Overwrite the file, regardless of its contents.")] = False,
) -> None:
    """Create a kubeconfig for yourself or another user.

    Each kubeconfig gets its own client certificate.

    The default user is an administrator who bypasses RBAC. For other users, pass --tenant, or --user, --group and a
    short --ttl: certificates cannot be revoked.
    """
    from kbootstrap.components.cluster.admin import ADMIN_GROUP, ADMIN_USER  # noqa: PLC0415 - heavy; not for --help
    from kbootstrap.workflows.certificates.kubeconfig import KubeconfigOptions, make_kubeconfig  # noqa: PLC0415
    from kbootstrap.workflows.certificates.kubeconfig_file import write_kubeconfig  # noqa: PLC0415
    from kbootstrap.workflows.certificates.membership import Membership, membership  # noqa: PLC0415

    ttl = ttl or (TENANT_TTL if tenant else ADMIN_TTL)
    lifetime = _lifetime(ttl)
    if output is not None and os.pathsep in str(output) and str(output) == os.environ.get("KUBECONFIG"):
        raise InvalidInput(
            "cannot write the kubeconfig: KUBECONFIG lists several files", hint="choose the one to add to with --output"
        )
    cluster = options.load(inventory)
    if tenant is None:
        member = Membership(tuple(group or ()) if user or group else (ADMIN_GROUP,))
    else:
        member = membership(cluster, tenant, group or ())
    user_name = user or tenant or ADMIN_USER
    with show_progress(Output(stderr=True), f"kubeconfig {cluster.name}"):
        text = make_kubeconfig(cluster, KubeconfigOptions(user_name, member.groups, lifetime, name, member.namespaces))
    if output == options.STDIO:
        typer.echo(text, nl=False)
        return
    path = output or Path(f"{cluster.name}{f'-{tenant}' if tenant else ''}.kubeconfig")
    write_kubeconfig(text, path, current=merge, alone=output is None and not merge, force=force)
    context = f"{user_name}@{name or cluster.name}"
    resource = "pods" if tenant else "nodes"
    command = shlex.join(["kubectl", f"--kubeconfig={path}", f"--context={context}", "get", resource])
    Output().print(f"Wrote {path}, valid for {ttl}. Try: {command}", markup=False)
