"""The applications in a restore of the cluster: the CronJobs that run again, and the workloads that become ready."""

import json
from contextlib import suppress
from datetime import UTC, datetime

from kbootstrap.backups.objects.api import Key, ObjectApi, cluster_api
from kbootstrap.backups.objects.cronjobs import CRONJOBS, due_cronjobs
from kbootstrap.backups.objects.readiness import READY_SECONDS, Workload, await_workloads, read_workloads, unready_among
from kbootstrap.backups.serving.serve import ScratchEtcd
from kbootstrap.events import Sink, reported_phase
from kbootstrap.hosts.connect import connect_reachable
from kbootstrap.kube.client import ApiError, Client
from kbootstrap.operations.restore.database import require_served_objects
from kbootstrap.operations.restore.etcd_edits import put_keys
from kbootstrap.operations.runner.proposal import Stage, action
from kbootstrap.operations.runner.run import Run
from kbootstrap.records.request import Kind

_UNREADY = "unready-workloads"
"""The key in a run's memory."""


def plan_cronjobs(
    run: Run, etcd: ScratchEtcd | None, server: Client | None, *, suspend: bool
) -> tuple[list[Stage], list[str]]:
    """Return the stage that suspends the backup's CronJobs, if wanted, and warnings. Raises InvalidInput, ApiError."""
    if suspend:
        require_served_objects(run, server, "--suspend-cronjobs")
    if not (etcd and server):
        return [], []
    api = ObjectApi.of(server.access)
    active = [item for item in api.list(CRONJOBS, None) if not item["spec"].get("suspend")]
    if not (suspend and active):
        again = "was due after the backup, and runs again at once; --suspend-cronjobs prevents that."
        return [], [f"{key} {again}" for key in due_cronjobs(active, datetime.now(UTC))]
    values, names = {}, [f"{item['metadata']['namespace']}/{item['metadata']['name']}" for item in active]
    for name in names:
        api.send("PATCH", CRONJOBS.path(*name.split("/")), {"spec": {"suspend": True}})
        key = f"/registry/{CRONJOBS.plural}/{name}"
        values[key] = dict(etcd.member.client.get(key).entries)[key]
    return [action("cronjobs", "suspend the CronJobs", lambda run: put_keys(run, values))], [
        f"These CronJobs are suspended: {', '.join(names)}. To resume one, which also starts a run that it has missed:"
        """ kubectl -n NAMESPACE patch cronjob NAME -p '{"spec":{"suspend":false}}'"""
    ]


def remembering_unready(run: Run, server: Client | None) -> Run:
    """Record which workloads were not ready in the backup, also for a resumed run, which does not open it."""
    unready = None
    with suppress(ApiError):
        unready = sorted(unready_among(read_workloads(ObjectApi.of(server.access), None))) if server else None
    return run.remembering(_UNREADY, json.dumps(unready))


def has_opened_backup(run: Run) -> bool:
    """Whether the run's record has a backup to compare the workloads with. An undo has none."""
    return run.request.kind == Kind.RESTORE and _UNREADY in run.memory


def restored_workloads(run: Run, emit: Sink) -> list[Workload]:
    """Wait for the workloads after a finished run, and return their state. Raises Unreachable or ApiError."""
    cluster, recorded = run.cluster, json.loads(run.memory[_UNREADY]) if has_opened_backup(run) else None
    unready = None if recorded is None else {Key(*key) for key in recorded}
    with (
        reported_phase(emit, "workloads"),
        connect_reachable(cluster, cluster.control_planes) as (connections, _),
        cluster_api(cluster, connections) as api,
    ):
        return await_workloads(api, None, cluster.settings.timeouts.scaled(READY_SECONDS), unready)
