"""Remove an apiserver from every proxy's backends, so that it gets no requests while it is stopped."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial

from kbootstrap.components.control_plane.kube_apiserver import STOP_MARGIN_SECONDS
from kbootstrap.components.control_plane.kube_apiserver import UNIT as APISERVER
from kbootstrap.components.endpoint.health import SCRIPT, SERVERS
from kbootstrap.errors import KbootstrapError
from kbootstrap.guards.context import GuardContext
from kbootstrap.kube.requests import CURL
from kbootstrap.model.cluster import has_proxy
from kbootstrap.pki import paths
from kbootstrap.shell import joined, sh
from kbootstrap.transport.parallel import on_all
from kbootstrap.waiting import retry

MAX_REMOVED_SECONDS = 900
"""Seconds after which proxies restore a removed apiserver, so that a killed run leaves no damage."""

RESTORE_SECONDS = 120
"""The timeout for a started apiserver to pass three health checks in a row and be back in every proxy."""

AFTER_FAILURE_SECONDS = 2
"""How long a failed run waits for the apiserver to be back in every proxy."""

REMOVE_SECONDS = 30.0
"""The timeout for the other apiservers to be ready before this one is removed."""

PAUSE_SECONDS = 1.0
"""The pause between attempts. Proxies run a health check about once a second."""

READY_SECONDS = 5
"""The timeout for a response from a busy apiserver."""

START_ON_RELEASE = sh(t"trap '' HUP; echo; cat >/dev/null; systemctl start --no-block {APISERVER}")
"""Starts the apiserver when its SSH session ends, also after `kill -9`. systemd retries until etcd is back."""


@contextmanager
def out_of_balancers(ctx: GuardContext) -> Iterator[None]:
    """Remove the host's apiserver from all proxies. After a failure it stays out until it is ready again.

    Does nothing if the apiserver is not serving or is the only one.
    """
    if not ctx.host.is_control_plane or len(ctx.cluster.control_planes) == 1 or not is_apiserver_ready(ctx):
        yield
        return
    remove = partial(_update_proxies, ctx, "out", MAX_REMOVED_SECONDS, "could not remove the apiserver from the proxy")
    try:
        retry(remove, REMOVE_SECONDS * ctx.scale, PAUSE_SECONDS, KbootstrapError)
    except KbootstrapError:
        with suppress(KbootstrapError):  # undo the partial removal: the apiserver will not be touched
            _update_proxies(ctx, "in", RESTORE_SECONDS, "could not add the apiserver back to the proxy")
        raise
    try:
        yield
    except KbootstrapError:
        with suppress(KbootstrapError):  # removes the marker at once; the proxies then follow its readiness
            _update_proxies(ctx, "in", AFTER_FAILURE_SECONDS, "the apiserver is not ready")
        raise
    return_to_proxies(ctx)


def return_to_proxies(ctx: GuardContext, seconds: int = RESTORE_SECONDS) -> None:
    """Let all proxies use the host's apiserver once it is ready, and wait for that. Raises CommandFailed."""
    _update_proxies(ctx, "in", seconds, "the apiserver did not return to the proxy's backends")


@contextmanager
def apiserver_stopped(ctx: GuardContext) -> Iterator[None]:
    """Keep the apiserver of a host with stacked etcd stopped during the `with` block, as it uses only the local etcd.

    It is removed from the load balancers first. One that is not running (not installed, or failing) is left alone.
    """
    is_stacked = ctx.host.is_control_plane and ctx.host.is_etcd
    if not (is_stacked and ctx.connection.run(sh(t"systemctl is-active --quiet {APISERVER}")).ok):
        yield
        return
    with out_of_balancers(ctx):
        delay = ctx.cluster.settings.kube_apiserver.shutdown_delay_seconds + STOP_MARGIN_SECONDS
        with ctx.connection.hold(START_ON_RELEASE):
            stop = ctx.connection.run(sh(t"systemctl stop {APISERVER}"), timeout=delay + 30)
            stop.require("could not stop the apiserver")
            yield
        start = ctx.connection.run(sh(t"systemctl start {APISERVER}"), timeout=RESTORE_SECONDS * ctx.scale)
        start.require("could not start the apiserver again")


def is_apiserver_ready(ctx: GuardContext) -> bool:
    """Whether the host's apiserver is ready."""
    url = f"https://{ctx.host.address}:{ctx.cluster.apiserver_port}/readyz"
    probe = sh(t"{CURL} --fail --output /dev/null --max-time {READY_SECONDS} --cacert {paths.CA_CERTIFICATE} {url}")
    return ctx.connection.run(probe, timeout=READY_SECONDS * 3).ok


def _update_proxies(ctx: GuardContext, command: str, seconds: int, failure: str) -> None:
    timeout = round(seconds * ctx.scale)
    others = joined((sh(t"-e ' {host.address}:'") for host in ctx.cluster.control_planes if host != ctx.host), " ")
    # Skip a proxy from a kbootstrap version without the script, and one that has no other apiserver to use: when a
    # single control-plane host gets peers, the proxies learn of them only after the apiservers are configured.
    # Skip one that does not list this apiserver either, as when a host returns that a recovery has abandoned.
    # An unreadable list is left to the script, which reports it.
    listed = sh(t"grep -qsF {others} {SERVERS} && grep -qsF ' {ctx.host.address}:' {SERVERS}")
    usable = sh(t"[ -x {SCRIPT} ] && {{ {listed} || [ $? != 1 ]; }}")
    line = sh(t"if {usable}; then {SCRIPT} {command} {ctx.host.address} {timeout}; fi")
    proxies = ctx.connections_to(host for host in ctx.cluster.hosts if has_proxy(ctx.cluster, host))
    on_all(proxies, lambda _name, proxy: proxy.run(line, timeout=timeout + 30).require(failure))
