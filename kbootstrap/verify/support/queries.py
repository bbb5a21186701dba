"""The commands with which suites query hosts and their daemons."""

import shlex
from collections.abc import Iterator

from testinfra.host import Host as Remote

from kbootstrap.kube.etcd import etcdctl_command
from kbootstrap.kube.requests import CURL
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster, Host
from kbootstrap.pki import paths
from kbootstrap.shell import Script, joined, sh
from kbootstrap.verify import layout

RESPONSE_SECONDS = 5
"""Timeout for a response, before the inventory's timeout scale; a healthy daemon takes milliseconds."""


def max_time(cluster: Cluster) -> Script:
    """The curl option that sets the timeout."""
    return sh(t"--max-time {cluster.settings.timeouts.scaled(RESPONSE_SECONDS)}")


def status_code(cluster: Cluster) -> Script:
    """A curl command, without the URL, that prints the HTTP status, or 000 if there is no response."""
    return sh(t"{CURL} {max_time(cluster)} --output /dev/null --write-out '%{{http_code}}'")


def etcdctl(cluster: Cluster) -> Script:
    """An etcdctl command with the timeout set."""
    return etcdctl_command(layout_of(cluster).etcdctl, seconds=cluster.settings.timeouts.scaled(RESPONSE_SECONDS))


def readyz(host: Remote, cluster: Cluster, server: str, *options: Script) -> str:
    """Query /readyz of the API at `server` (`host:port`) and return `ok` or the error."""
    words = (sh(t"{CURL} --show-error --fail"), max_time(cluster), sh(t"--cacert {paths.CA_CERTIFICATE}"), *options)
    result = host.run(joined((*words, sh(t"https://{server}/readyz")), " "))
    return str(result.stdout or result.stderr).strip()


def module_commands(cluster: Cluster, host: Host) -> Iterator[str]:
    """Yield the commands that testinfra's modules will run for a host's suites, to fetch them in one round trip.

    The list affects only speed: a command that is missing, or that testinfra spells differently, runs by itself.
    """
    yield from ("uname -s", "uname -m", "cat /etc/os-release", "test -d /run/systemd/system/")
    yield from ("command -v command", "command -v sysctl")
    private = [entry.path for entry in (*layout.secrets(cluster, host), *layout.directories(cluster, host))]
    units, versioned = layout.units(cluster, host), filter(has_cluster_version, layout.binaries(cluster, host))
    arguments = {
        "dpkg-query -f '${Status}' -W": layout.packages(cluster, host),
        "/usr/sbin/sysctl -n": [sysctl.name for sysctl in layout.sysctls(cluster, host)],
        "test -e": private,
        "stat -Lc %U": private,
        "stat -Lc %a": private,
        "realpath": [f"/opt/kbootstrap/{name}/current" for name in versioned],
        "cat --": [
            *layout.cas(cluster, host),
            *(certificate.path for certificate in layout.certificates(cluster, host)),
        ],
        "systemctl is-active": units,
        "systemctl show": (*units, "nginx", "keepalived"),
    }
    yield from (f"{command} {shlex.quote(word)}" for command, words in arguments.items() for word in words)


def has_cluster_version(component: str) -> bool:
    """Whether a component's version is that of Kubernetes in the inventory, and not one from the catalog."""
    return component.startswith("kube") and component != "kube-router"
