"""Whether the original of a restored copy is running, and the isolation of the copy if it is.

The evidence is a TLS handshake that the backup's CA verifies, at an address that is not the copy's. Nothing is sent.
"""

import socket
import ssl
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import NamedTuple

from kbootstrap.backups.archives.archive import Archive
from kbootstrap.backups.inventory.recover import cluster_in
from kbootstrap.components.node import markers
from kbootstrap.components.node.isolation import EFFECT, LIFT, WHEN_TO_LIFT, announces_by_arp, is_isolated
from kbootstrap.errors import KbootstrapError, PreflightFailed, Problem
from kbootstrap.facts.fact import Facts
from kbootstrap.facts.system.identity import Identity
from kbootstrap.health.preflight.distro import release_number
from kbootstrap.layouts.catalogue import layout_of
from kbootstrap.model.cluster import Cluster
from kbootstrap.operations.restore.fork import begun_fork, with_lineage
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.pki.paths import CA_CERTIFICATE
from kbootstrap.steps.step import write_file
from kbootstrap.transport.connection import Stream
from kbootstrap.transport.parallel import on_all

HANDSHAKE_SECONDS = 3
"""Timeout for the connection and the handshake together. It runs while the hosts and the backup are checked."""
EGRESS_KERNEL = (5, 16)
"""The first kernel with nftables' egress hook."""

_CHUNK = 16384

Address = tuple[str, int]

ISOLATED = f"This copy is isolated: {EFFECT}. Run `kbootstrap {LIFT}` {WHEN_TO_LIFT}."
_NOT_COVERED = "The isolation does not cover volumes that the nodes mount from outside, such as NFS."
_NOT_ISOLATED = (
    "kbootstrap cannot isolate hosts that {tool} manages: the copy's pods run with the original's Secrets, and reach"
    " whatever these hosts reach. On new hosts without `managed_by`, the copy is isolated."
)


def api_addresses(original: Cluster, copy: Cluster) -> list[Address]:
    """Return where the original served its API, except at the addresses that the copy has taken over."""
    own = {copy.endpoint_host, *map(str, copy.vips), *(str(host.address) for host in copy.hosts)}
    servers = ((str(host.address), original.apiserver_port) for host in original.control_planes)
    found = dict.fromkeys(((original.endpoint_host, original.settings.endpoint.port), *servers))
    return [address for address in found if address[0] not in own]


@contextmanager
def searching_original(run: Run, archive: Archive) -> Iterator[Callable[[], list[Address]]]:
    """Look for the original's API in the background, if the restore forks. Yield a function that returns where it is.

    This machine and a new host both try, since either may be unable to reach it.
    """
    original, ca = cluster_in(archive) if begun_fork(run) else None, archive.keys.get(CA_CERTIFICATE)
    addresses = api_addresses(original, run.cluster) if original else []
    if not (addresses and ca):
        yield list
        return
    seconds = HANDSHAKE_SECONDS * run.cluster.settings.timeouts.scale
    dialers = (_dial_here, run.connections[run.cluster.first_control_plane.name].dial)
    with ThreadPoolExecutor(len(addresses) * len(dialers)) as pool:
        tries = [
            (address, pool.submit(serves_with_ca, partial(dial, *address, timeout=seconds), ca, seconds))
            for address in addresses
            for dial in dialers
        ]
        yield lambda: [*dict.fromkeys(address for address, result in tries if result.result())]


def _dial_here(host: str, port: int, *, timeout: float) -> Stream:
    return socket.create_connection((host, port), timeout)


def serves_with_ca(dial: Callable[[], Stream], ca: bytes, seconds: float) -> bool:
    """Whether the peer of a new stream completes a TLS handshake in time, with a certificate from this CA."""
    deadline, received, to_send = time.monotonic() + seconds, ssl.MemoryBIO(), ssl.MemoryBIO()
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the cluster's CA may be an intermediate
    context.load_verify_locations(cadata=ca.decode())
    tls = context.wrap_bio(received, to_send)
    with suppress(OSError, EOFError, KbootstrapError), closing(dial()) as stream:
        while (left := deadline - time.monotonic()) > 0:
            with suppress(ssl.SSLWantReadError):
                tls.do_handshake()
                return True
            stream.settimeout(left)
            stream.sendall(to_send.read())
            if not (data := stream.recv(_CHUNK)):
                break
            received.write(data)
    return False


class Isolation(NamedTuple):
    """The stage that marks a copy's hosts as isolated, and what the plan says of that."""

    stages: list[Stage]
    warnings: list[str]


def plan_isolation(run: Run, facts: Mapping[str, Facts], responding: Sequence[Address]) -> tuple[Run, Isolation]:
    """Isolate the copy if its original is `responding`, and record that in its fork. Raises PreflightFailed.

    A copy that is isolated stays so, whatever is restored.
    """
    links = (link for of_host in facts.values() for link in of_host[Identity()].interfaces)
    own = {str(address.ip) for link in links for address in link.addresses}  # a host may have taken an old address over
    found = next((f"{host}:{port}" for host, port in responding if host not in own), None)
    was_isolated = is_isolated(run.cluster, facts)
    if (found or was_isolated) and (fork := begun_fork(run)):
        run = with_lineage(run, (fork.model_copy(update={"beside_parent": True}), *(run.cluster.forks or ())[1:]))
    return run, _isolate(run.cluster, facts, found) if found else Isolation([], [ISOLATED] if was_isolated else [])


def _isolate(cluster: Cluster, facts: Mapping[str, Facts], found: str) -> Isolation:
    running = f"The original cluster is running: its API responds at {found}."
    if tool := layout_of(cluster).tool:
        return Isolation([], [f"{running} {_NOT_ISOLATED.format(tool=tool)}"])
    if problems := [*_obstacles(cluster, facts)]:
        raise PreflightFailed(
            f"the original cluster is running at {found}, and this copy cannot be isolated from it",
            problems,
            hint="correct that; if the copy is to replace the original, power that off first",
            code="restore-not-isolated",
        )
    marker = markers.ISOLATED
    script = write_file(marker.path, marker.content, marker.mode, marker.owner, marker.group)

    def mark(run: Run) -> None:
        on_all(run.connections, lambda _name, host: host.run(script).require(f"cannot write {marker.path}"))

    return Isolation([action("isolate", "isolate the copy", mark)], [running, ISOLATED, _NOT_COVERED])


def _obstacles(cluster: Cluster, facts: Mapping[str, Facts]) -> Iterator[Problem]:
    if not cluster.settings.network.pod_cidrs:
        yield Problem("the pods' addresses are unknown", hint="set `network.pods` to the CIDR of your pod network")
    for node in cluster.nodes if announces_by_arp(cluster) else ():
        kernel = facts[node.name][Identity()].kernel
        if release_number(kernel) < EGRESS_KERNEL and ".el" not in kernel:  # RHEL's number does not tell
            yield Problem(
                f"{node.name}: its kernel {kernel} cannot block MetalLB's announcements",
                hint="install Linux 5.16 or later, such as Ubuntu's linux-generic-hwe-22.04",
            )
