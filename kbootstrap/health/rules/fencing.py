"""Report dead nodes that should be fenced, and nodes that are."""

from collections.abc import Iterator

from kbootstrap.components.node.kubelet import CONTROL_PLANE_TAINT
from kbootstrap.errors import Advice, Problem
from kbootstrap.health.status.status import Status
from kbootstrap.model.sections.settings import Settings

MAX_LOST_HOSTS = 10
"""With more, the network is the likelier cause, and no fence is advised."""


def diagnose_fencing(status: Status, settings: Settings) -> Iterator[Problem]:
    """Report fenced nodes, and dead ones that run workloads. The advice works on other tools' clusters too."""
    names = {*status.hosts} - {*status.maintenance, *status.mismatches, *status.leaving}
    lost = status.unreachable if len(status.unreachable) <= MAX_LOST_HOSTS else ()
    for node in status.api.nodes if status.api else ():
        if (name := node.name) not in names:
            continue
        resume = Advice("{} returns it to service", ("node", "resume", name))
        if node.is_fenced and name in status.unreachable:
            yield Problem.of(name, "node-fenced", "is fenced", "once it is repaired and powered on, " + resume)
        elif node.is_fenced:
            yield Problem.of(name, "node-fenced-back", "is back, but accepts no pods: it is still fenced", resume)
        elif name in lost and node.ready == "Unknown" and CONTROL_PLANE_TAINT not in node.taints:
            what = "its kubelet has stopped reporting; pods of StatefulSets and attached volumes stay bound to it"
            advice = f"make sure that it is off; `kbootstrap node fence {name} --powered-off` then releases them"
            if settings.power.status:
                advice = Advice("{} makes sure that it is off, and releases them", ("node", "fence", name))
            yield Problem.of(name, "node-unfenced", what, advice)
