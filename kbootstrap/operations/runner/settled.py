"""The last read of an `up` that changes nothing.

Nothing then happens between its checks, its records and its health check, so one round trip reads the facts of all.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from kbootstrap.checks.catalogue import CheckContext
from kbootstrap.engine.checks import first_test_facts
from kbootstrap.facts.fact import Fact
from kbootstrap.health.ready import unplanned_status_facts
from kbootstrap.hosts.gather import gather_facts_over
from kbootstrap.model.cluster import Host
from kbootstrap.operations.runner import baseline, inventory_copy, renewal
from kbootstrap.operations.runner.run import Run
from kbootstrap.operations.runner.stages import applicable_checks
from kbootstrap.planning.planner import PlanContext
from kbootstrap.records.access.store import RECORD_FACTS


def with_settled_facts(run: Run, plan_ctx: PlanContext) -> Run:
    """Return the run with the facts that its remaining parts need. Its plan must have no changes."""
    cluster, plan = run.cluster, plan_ctx.plan
    hosts = tuple(host for host in cluster.hosts if host.name in plan_ctx.contexts)

    def facts_of(host: Host) -> Iterator[Fact[Any]]:
        yield from unplanned_status_facts(cluster, host, plan_ctx)
        yield from (*inventory_copy.FACTS, *baseline.FACTS, *renewal.registration_facts(cluster, host))
        yield from RECORD_FACTS if host.is_control_plane else ()
        for phase in (plan.phase(task.phase) for task in plan.tasks_on(host.name)):
            checks = applicable_checks(CheckContext(cluster, host, hosts), phase.checks) if phase.always else ()
            yield from first_test_facts(checks, host.name, run.connections)

    return replace(run, settled=gather_facts_over(cluster, run.connections, lambda host: [*facts_of(host)]).seen)
