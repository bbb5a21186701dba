"""The curl and etcdctl commands with which suites query the daemons on hosts."""

from testinfra.host import Host as Remote

from kbootstrap.facts.curl import CURL
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.pki import paths

RESPONSE_SECONDS = 5
"""Timeout for a response, before the inventory's timeout scale; a healthy daemon takes milliseconds."""


def max_time(cluster: Cluster) -> str:
    """The curl option that sets the timeout."""
    return f"--max-time {cluster.settings.timeouts.scaled(RESPONSE_SECONDS)}"


def status_code(cluster: Cluster) -> str:
    """A curl command, without the URL, that prints the HTTP status, or 000 if there is no response."""
    return f"{CURL} {max_time(cluster)} --output /dev/null --write-out '%{{http_code}}'"


def etcdctl(cluster: Cluster) -> str:
    """An etcdctl command with the timeout set."""
    return f"{layout_of(cluster).etcdctl} --command-timeout={cluster.settings.timeouts.scaled(RESPONSE_SECONDS)}s"


def readyz(host: Remote, cluster: Cluster, server: str, *options: str) -> str:
    """Query /readyz of the API at `server` (`host:port`) and return `ok` or the error."""
    words = (f"{CURL} --show-error --fail", max_time(cluster), f"--cacert {paths.CA_CERTIFICATE}", *options)
    result = host.run(" ".join((*words, f"https://{server}/readyz")))
    return str(result.stdout or result.stderr).strip()
