"""Probe from a pod during a rollout that may reboot every node, including the pod's."""

import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager

from kbootstrap.engine.plan import Plan
from kbootstrap.errors import KbootstrapError
from kbootstrap.events import Event, Note, PhaseStarted, Sink
from kbootstrap.guards.drain_checks import drained_nodes
from kbootstrap.model.cluster import Cluster
from kbootstrap.probes.cluster.pod import NOT_PROBED, PodPace, client_node, probe_from_pod
from kbootstrap.probes.cluster.probing import ProbeSettings, deploy_application
from kbootstrap.probes.cluster.routes import Routes
from kbootstrap.probes.recording import Recording
from kbootstrap.transport.connection import Connection


@contextmanager
def probe_across_reboots(
    cluster: Cluster, connections: Mapping[str, Connection], plan: Plan, recording: Recording, emit: Sink
) -> Iterator[Sink]:
    """Probe from a pod during the block, and yield the sink for the plan's events. Errors are only warnings.

    The pod is on a node that the plan spares, or else in its last batch, which then waits until the probes have moved.
    """
    drains = drained_nodes(plan)
    spared = client_node(cluster, connections.keys() - {name for batch in drains for name in batch})
    last = set() if spared or not drains else set(drains[-1])
    stack, lock, watched = ExitStack(), threading.Lock(), recording.watch(emit)

    def move_to(node: str | None) -> None:
        stack.close()
        if node is None:
            return
        try:
            routes = Routes(cluster, connections, node, stack)
            deployed = deploy_application(routes, ProbeSettings(drains=drains), emit)
            running = len(recording.from_pods)
            stack.enter_context(probe_from_pod(deployed, node, PodPace(), recording, emit))
            if len(recording.from_pods) > running:
                return
        except KbootstrapError as error:
            emit(Note(f"{NOT_PROBED}: {error}", level="warning"))
        last.clear()
        stack.close()  # the budget of an application that does not start would block drains

    def sink(event: Event) -> None:
        if isinstance(event, PhaseStarted):
            with lock:
                if event.host in last and any(
                    phase.rolling and phase.phase == event.phase for phase in plan.playbook.phases
                ):
                    move_to(client_node(cluster, connections.keys() - last))
                    last.clear()
        watched(event)

    with stack:
        if spared or len(drains) > 1:
            move_to(spared or client_node(cluster, last))
        try:
            yield sink
        finally:
            recording.stop()
