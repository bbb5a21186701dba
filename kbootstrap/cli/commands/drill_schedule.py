"""`drill schedule`: run the drill suite periodically."""

from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import PurePosixPath
from typing import Annotated

import typer

from kbootstrap.cli.arguments import completion, options
from kbootstrap.cli.commands.schedule import OnFailure, OperationsHost, RemoteInventory, When, parse_schedule
from kbootstrap.cli.terminal.output import Output
from kbootstrap.errors import Advice, InvalidInput, PreflightFailed
lazy from kbootstrap.drills import schedule as drills
lazy from kbootstrap.drills.catalogue import find_drills
lazy from kbootstrap.drills.model.drill import Drill
lazy from kbootstrap.drills.run.guards import require_permission
lazy from kbootstrap.drills.suite import select_suite
lazy from kbootstrap.model.cluster import Cluster
lazy from kbootstrap.operations.schedules import Schedule

Without = Annotated[
    list[str] | None,
    typer.Option("--without", metavar="DRILL", help="Skip this drill (repeatable).", autocompletion=completion.drills),
]
BreakProduction = Annotated[
    str | None,
    typer.Option(
        "--yes-break-production", metavar="CLUSTER", help="Name the production cluster to allow disrupting it."
    ),
]


CRON_FIELDS = 5


class PrintFormat(StrEnum):
    """The values of `drill schedule --print`, which prints systemd units or a CronJob instead of installing them."""

    UNITS = "units"
    CRONJOB = "cronjob"


def schedule(
    when: When = None,
    inventory: options.Inventory = options.DEFAULT_INVENTORY,
    host: OperationsHost = None,
    inventory_there: RemoteInventory = None,
    without: Without = None,
    allowed: BreakProduction = None,
    identity: Annotated[
        str | None, typer.Option(help="Absolute path of the backups' private key on that host.")
    ] = None,
    metrics: Annotated[
        str | None, typer.Option("--metrics", help="Write metrics to this absolute path after each suite.")
    ] = None,
    on_failure: OnFailure = None,
    print_: Annotated[PrintFormat | None, typer.Option("--print", help="Print instead of installing.")] = None,
    image: Annotated[str | None, typer.Option("--image", help="CronJob image that contains kbootstrap.")] = None,
) -> None:
    """Run the drill suite on a schedule.

    Installs a systemd timer on an operations host, or prints a CronJob to apply elsewhere. Without WHEN, shows
    the current schedule. In production, the suite skips every drill that can lose data.
    """
    when, off = parse_schedule(when)
    if when or print_:
        options.require_file(inventory)
    cluster = options.load(inventory, foreign=True)
    files = {"--identity": identity, "--metrics": metrics}
    if print_ is PrintFormat.CRONJOB:
        arguments = suite_options(cluster, without or [], allowed, files)
        typer.echo(drills.cronjob(cluster.name, arguments, *_cronjob_settings(when, image)).rstrip())
        return
    there = drills.outside_host(cluster, host) if host else None
    # A missed run is skipped, because it would fall into working hours.
    timer = Schedule(
        cluster, drills.unit_name(cluster.name), f"Failover drills of {cluster.name}", drills.COMMAND, there
    )
    if when is None and print_ is None:
        Output().print(timer.next_time(remove=off) or "No drills are scheduled.", markup=False)
        return
    if when is None:
        raise InvalidInput("a schedule is required to print the systemd units", hint="add one, such as 'Sat 05:30'")
    arguments = suite_options(cluster, without or [], allowed, files)
    typer.echo(timer.install(when, inventory, inventory_there, on_failure, arguments, only_print=print_ is not None))


def suite_options(
    cluster: Cluster, without: list[str], allowed: str | None, files: Mapping[str, str | None]
) -> tuple[str, ...]:
    """Return the arguments of the scheduled `drill suite`.

    Prints which drills it will skip. Raises InvalidInput; PreflightFailed if it skips all, or unless `allowed` confirms
    a production cluster by name.
    """
    require_permission(cluster, allowed)
    arguments = [word for drill in find_drills(without) for word in ("--without", drill.name)]
    arguments += ["--yes-break-production", allowed] if allowed else []
    for option, path in files.items():
        if path is not None and not PurePosixPath(path).is_absolute():
            raise InvalidInput(f"{option}: {path} is not an absolute path")
        arguments += [option, path] if path else []
    suite_drills(cluster, without)
    return tuple(arguments)


def suite_drills(cluster: Cluster, without: list[str]) -> Sequence[Drill]:
    """Return the suite's drills, and print which it skips. Raises InvalidInput, or PreflightFailed if it skips all."""
    suite = select_suite(cluster, without)
    for name, reason in suite.skipped.items():
        report_skipped(name, reason)
    if not suite.drills:
        raise PreflightFailed(
            f"the suite has no drill to run on {cluster.name}",
            hint=Advice("{} shows the drills that `drill run` can start", "drill list"),
        )
    return suite.drills


def report_skipped(drill: str, reason: str) -> None:
    """Print to standard error why a suite skips a drill."""
    Output(stderr=True).print(f"{drill} is skipped: {reason}", markup=False)


def _cronjob_settings(when: str | None, image: str | None) -> tuple[str, str]:
    """Return the CronJob's schedule and image. Raises InvalidInput."""
    if when is None or not (len(when.split()) == CRON_FIELDS or when.startswith("@")):
        raise InvalidInput("a CronJob needs a cron expression", hint="such as '30 5 * * 6'")
    if image is None:
        raise InvalidInput("a CronJob needs an image", hint="--image NAME: an image with kbootstrap installed")
    return when, image
