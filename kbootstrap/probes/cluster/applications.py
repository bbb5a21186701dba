"""Probe the applications behind the load balancers by hostname, as external users reach them."""

import asyncio
import ssl
from collections.abc import Iterable, Iterator, Mapping

from kbootstrap.events import Note, Sink
from kbootstrap.kube.tls import Credentials
from kbootstrap.model.local_files import read_file
from kbootstrap.model.sections.applications import HTTP_PORT, HTTPS_PORT, Application
from kbootstrap.probes.cluster.routes import Routes
from kbootstrap.probes.http.exchange import destination_for, send_once
from kbootstrap.probes.kinds import EDGE, probe_name
from kbootstrap.probes.spec import Probe

RESPONSE_SECONDS = 5.0
"""Timeout for one response."""
STARTING_SECONDS = 5.0
"""How long an application that may still be starting has to respond before it is considered absent."""
PAUSE_SECONDS = 0.25


def probes(routes: Routes, rate: float, emit: Sink) -> Iterator[Probe]:
    """Yield a probe for each named application that responds now. Together they send `rate` requests per second."""
    named = routes.cluster.named_applications
    by_description = {
        f"the application {name}": _probe(routes, name, application, rate / len(named))
        for name, application in named.items()
        if not routes.cluster.unusable_in("applications", name, "certificate")
    }
    return responding_probes(by_description, emit)


def responding_probes(by_description: Mapping[str, Probe], emit: Sink) -> Iterator[Probe]:
    """Yield the probes that get a response now. `by_description` maps a description of each target to its probe.

    A target that does not respond is reported and skipped: its failures would say nothing about the operation.
    """
    for (name, probe), error in zip(
        by_description.items(), asyncio.run(_first_errors(by_description.values())), strict=True
    ):
        if error:
            emit(Note(f"{name} is not probed: {error}", level="warning"))
        else:
            yield probe


def _probe(routes: Routes, name: str, application: Application, rate: float) -> Probe:
    secure = application.protocol != "http"
    return Probe(
        probe_name(EDGE, name),
        (routes.to_edge(HTTPS_PORT if secure else HTTP_PORT),),
        path="/",
        secure=secure,
        rate=rate,
        credentials=Credentials(
            server_name=application.server_names[0].replace("*", "kbootstrap-probe"),
            ca=read_file(application.certificate).decode() if application.certificate is not None else "",
        ),
        strict=False,
    )


async def _first_errors(probes: Iterable[Probe]) -> list[str]:
    return await asyncio.gather(*map(_first_error, probes))


async def _first_error(probe: Probe) -> str:
    """Retry the probe's request for a few seconds. Return the last error, or an empty string once one succeeds."""
    route = destination_for(probe, probe.targets[0], ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT), "")
    now = asyncio.get_running_loop().time
    deadline = now() + STARTING_SECONDS
    while (
        error := (await send_once(route, route.request(probe.path), now() + RESPONSE_SECONDS)).error
    ) and now() < deadline:
        await asyncio.sleep(PAUSE_SECONDS)
    return error
